package runtime

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"

	"golang.org/x/sys/unix"
)

// On a mount with the container's ID map, the container's root writes as the host's root, and so can create a setuid-root file. The
// mount option nosuid only affects the container's own view. A mount with NoSetuidRoot therefore has another map, in which no ID of the
// container stands for the host's root. That holds for every system call, also for a copy by an overlay, and needs no running daemon.

const (
	// substituteRoot is the user and group ID that the files of the container's root have on the host. It is outside the ranges that
	// distributions and systemd assign.
	substituteRoot = 2_000_000_000
	// hiddenRoot is the ID that the files of the host's root have on the mount. No container has it, so they belong to nobody.
	hiddenRoot = math.MaxUint32 - 1
	// maxHandOver is the number of entries up to which a tree counts as the container's data. A larger one may contain a root file
	// system or a backup, whose owners matter, and would delay each start.
	maxHandOver = 1000
)

// systemPath matches the paths whose files must belong to root, or sshd, sudo, cron and the package manager would refuse them.
var systemPath = regexp.MustCompile(`^/(|dev|home|opt|root|tmp|var|var/tmp)$|^/(boot|etc|root/\.[^/]+|run|usr|var/(cache|lib|log|spool))(/|$)`)

// withoutHostRoot returns the ID map for a mount with NoSetuidRoot. Its Inside IDs are those on the disk.
func (ids IDs) withoutHostRoot() IDs {
	mapped := IDs{{Users: true, Groups: true, Inside: 0, Outside: hiddenRoot, Size: 1}}
	for _, r := range ids {
		if r.Inside == 0 {
			mapped = append(mapped, IDRange{Users: r.Users, Groups: r.Groups, Inside: substituteRoot, Outside: r.Outside, Size: 1})
			r.Inside, r.Outside, r.Size = 1, r.Outside+1, r.Size-1
		}
		if r.Size > 0 {
			mapped = append(mapped, r)
		}
	}
	return mapped
}

// mapForContainer idmaps the mount of a device. userns is a process with the container's ID map.
func (m Mount) mapForContainer(r *Runtime, s Spec, tree, userns int) error {
	var source unix.Stat_t
	if err := unix.Fstat(tree, &source); err != nil {
		return err
	}
	kind := source.Mode & unix.S_IFMT
	canGetPrograms := !m.ReadOnly && (kind == unix.S_IFDIR || kind == unix.S_IFREG)
	// A container that only reads needs the other map for the files that another container has written.
	if !m.NoSetuidRoot || !canGetPrograms && source.Uid != substituteRoot {
		return m.mapOwners(tree, userns)
	}
	userns, release, err := r.holdNamespaces(s.IDs.withoutHostRoot(), unix.CLONE_NEWUSER)
	if err != nil {
		return fmt.Errorf("create a user namespace: %w", err)
	}
	defer release()
	if err := m.mapOwners(tree, userns); err != nil {
		return err
	}
	if !canGetPrograms {
		return nil
	}
	uid, gid := s.hostIDs(0, 0)
	return m.handOver(tree, uid, gid)
}

// handOver gives the source, and the files in a small one, from the host's root to the container's, which has the IDs uid and gid.
// Otherwise the container could neither write to them nor chown them. tree must have the map of withoutHostRoot.
func (m Mount) handOver(tree, uid, gid int) error {
	source, err := filepath.EvalSymlinks(m.Source)
	if err != nil {
		return err
	}
	below, isSmall := listSmallTree(tree)
	if isEmpty := isSmall && len(below) == 0; systemPath.MatchString(source) && !isEmpty {
		return nil
	}
	// A running container may replace a directory with a link meanwhile.
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV}
	for _, name := range below {
		if file, err := unix.Openat2(tree, name, &how); err == nil {
			handOverFile(file, uid, gid)
			unix.Close(file)
		}
	}
	handOverFile(tree, uid, gid)
	return nil
}

// listSmallTree returns the paths in a mount. It fails for a single file, and for more than maxHandOver paths.
func listSmallTree(tree int) (names []string, ok bool) {
	root, err := os.OpenRoot(fmt.Sprint("/proc/thread-self/fd/", tree))
	if err != nil {
		return nil, false
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if name != "." {
			names = append(names, name)
		}
		if len(names) > maxHandOver {
			return unix.E2BIG
		}
		return err
	})
	if err != nil {
		return nil, false
	}
	return names, true
}

// handOverFile replaces hiddenRoot among the owners of a file. It skips a file that would lose a setuid or setgid bit, or that may have
// another name outside the mount. A file that it cannot change, such as an immutable one, is no reason to fail the start.
func handOverFile(file, uid, gid int) {
	var st unix.Stat_t
	if unix.Fstat(file, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR && (st.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 || st.Nlink > 1) {
		return
	}
	if st.Uid != hiddenRoot {
		uid = -1
	}
	if st.Gid != hiddenRoot {
		gid = -1
	}
	if uid != -1 || gid != -1 {
		_ = unix.Fchownat(file, "", uid, gid, unix.AT_EMPTY_PATH)
	}
}
