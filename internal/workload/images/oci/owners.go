package oci

import (
	"bytes"
	"context"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"
)

const (
	// firstUnmappedID is the size of a container's default ID map.
	firstUnmappedID = 1_000_000_000
	// nobodyID is the owner that the kernel shows in place of an unmapped one.
	nobodyID = 65534

	capabilityAttribute = "security.capability"
)

// ReplaceStrayOwners gives the files whose user or group is outside the default ID map to nobody. Such IDs come from the hosts on
// which packages were built, and even root could not change those files. The IDs of the image's accounts and of its USER stay.
func (i *Image) ReplaceStrayOwners(ctx context.Context, root *RootFS) error {
	if i.Legacy || !root.hasUnmappedOwner {
		return nil
	}
	own, err := root.accountIDs(i.config.Config.User)
	if err != nil {
		return invalid(i.name, "%.300v", err)
	}
	mapped := func(id uint32) uint32 {
		if _, isOwn := slices.BinarySearch(own, int(id)); isOwn || id < firstUnmappedID {
			return id
		}
		return nobodyID
	}
	return filepath.WalkDir(root.dir, func(at string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		return changeOwner(at, mapped)
	})
}

// accountIDs returns the sorted user and group IDs that the image's USER, /etc/passwd and /etc/group name.
func (r *RootFS) accountIDs(userSpec string) ([]int, error) {
	account, err := r.lookupUser(userSpec)
	if err != nil {
		return nil, err
	}
	ids := []int{account.Uid, account.Gid}
	for _, name := range []string{"/etc/passwd", "/etc/group"} {
		text, err := r.readFile(name)
		if err != nil {
			return nil, err
		}
		entries, err := user.ParseGroup(bytes.NewReader(text)) // both files have the ID in the third field
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			ids = append(ids, entry.Gid)
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// changeOwner maps the user and the group of a file. A program that changes keeps its capabilities, but loses setuid and setgid.
func changeOwner(at string, mapped func(uint32) uint32) error {
	var info unix.Stat_t
	if err := unix.Lstat(at, &info); err != nil {
		return err
	}
	uid, gid := mapped(info.Uid), mapped(info.Gid)
	if uid == info.Uid && gid == info.Gid {
		return nil
	}
	capabilities := make([]byte, 64)
	size, _ := unix.Lgetxattr(at, capabilityAttribute, capabilities) // most files have none
	if err := unix.Lchown(at, int(uid), int(gid)); err != nil || size <= 0 {
		return err
	}
	return unix.Lsetxattr(at, capabilityAttribute, capabilities[:size], 0)
}
