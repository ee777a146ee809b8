package runtime

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/internal/shared/bounded"
)

// A Node is a character or block device file.
type Node struct {
	Block        bool
	Major, Minor uint32
	// UID and GID are IDs of the container.
	UID, GID uint32
	Mode     uint32
}

// StatNode returns the type, numbers and mode of a device file of the host.
func StatNode(file string) (Node, error) {
	var stat unix.Stat_t
	if err := unix.Stat(file, &stat); err != nil {
		return Node{}, &os.PathError{Op: "stat", Path: file, Err: err}
	}
	kind := stat.Mode & unix.S_IFMT
	if kind != unix.S_IFBLK && kind != unix.S_IFCHR {
		return Node{}, fmt.Errorf("%s is not a device", file)
	}
	return Node{Block: kind == unix.S_IFBLK, Major: unix.Major(stat.Rdev), Minor: unix.Minor(stat.Rdev), Mode: stat.Mode & 0o777}, nil
}

// withDefaultDevices adds the FUSE and TUN devices if the host has them, unless another mount takes their place.
func withDefaultDevices(mounts []Mount) []Mount {
	mounts = slices.Clone(mounts)
	for _, file := range []string{"/dev/fuse", "/dev/net/tun"} {
		m := Mount{Source: file, Target: file, Optional: true}
		node, err := StatNode(file)
		if err != nil || slices.ContainsFunc(mounts, func(other Mount) bool { return other.cleanTarget() == file || isBelow(m, other) }) {
			continue
		}
		if node.Mode != 0o666 { // a host without udev leaves them to its root
			node.Mode, m.Node = 0o666, &node
		}
		mounts = append(mounts, m)
	}
	return mounts
}

// standardDevice returns the device that LXC creates at a path of a starting container, unless a mount has that place.
func standardDevice(file string) (Mount, bool) {
	node, ok := map[string]Node{
		"/dev/null": {Major: 1, Minor: 3}, "/dev/zero": {Major: 1, Minor: 5}, "/dev/full": {Major: 1, Minor: 7},
		"/dev/random": {Major: 1, Minor: 8}, "/dev/urandom": {Major: 1, Minor: 9}, "/dev/tty": {Major: 5, Minor: 0},
	}[file]
	node.Mode = 0o666
	return Mount{Target: file, Node: &node, Optional: true}, ok
}

// nodeFile is the host's file for a device of a container. Unprivileged containers cannot create device files.
func (r *Runtime) nodeFile(name string, m Mount) string {
	return r.path(name, "devices", fmt.Sprintf("%x", sha256.Sum256([]byte(m.device()))))
}

// open creates the device file and returns a detached mount of it.
func (n Node) open(file string, s Spec) (int, error) {
	uid, gid := s.hostIDs(n.UID, n.GID)
	if rootUID, rootGID := s.hostIDs(0, 0); n.UID != 0 && uid == rootUID || n.GID != 0 && gid == rootGID {
		return -1, fmt.Errorf("the owner %d:%d is outside the container's ID map", n.UID, n.GID)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.RemoveAll(file)); err != nil {
		return -1, err
	}
	kind := uint32(unix.S_IFCHR)
	if n.Block {
		kind = unix.S_IFBLK
	}
	if err := unix.Mknod(file, kind, int(unix.Mkdev(n.Major, n.Minor))); err != nil {
		return -1, fmt.Errorf("create the device file: %w", err)
	}
	if err := errors.Join(os.Chown(file, uid, gid), unix.Chmod(file, n.Mode)); err != nil {
		return -1, err
	}
	return unix.OpenTree(unix.AT_FDCWD, file, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
}

// removeMountPoint removes the empty file that a device was mounted on, so that programs see the device disappear and do
// not write to a regular file. The calling thread has the container's files. A read-only directory keeps the file.
func (s Spec) removeMountPoint(point string) {
	parent, err := openInside(path.Dir(point))
	if err != nil {
		return
	}
	defer unix.Close(parent)
	var dir, file unix.Stat_t
	if unix.Fstat(parent, &dir) != nil || unix.Fstatat(parent, path.Base(point), &file, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return
	}
	if (s.Privileged || s.IDs.has(dir.Uid, dir.Gid)) && file.Mode&unix.S_IFMT == unix.S_IFREG && file.Size == 0 {
		_ = unix.Unlinkat(parent, path.Base(point), 0)
	}
}

// rule returns the rule of the devices cgroup that matches the node.
func (n Node) rule() string {
	kind := "c"
	if n.Block {
		kind = "b"
	}
	return fmt.Sprintf("%s %d:%d rwm", kind, n.Major, n.Minor)
}

// deviceRules lists the devices that a privileged container with these mounts may open.
func deviceRules(mounts []Mount) []string {
	rules := []string{
		"c *:* m", "b *:* m", // creating the files is harmless
		"c 1:3 rwm", "c 1:5 rwm", "c 1:7 rwm", "c 1:8 rwm", "c 1:9 rwm", // null, zero, full, random, urandom
		"c 5:0 rwm", "c 5:1 rwm", "c 5:2 rwm", "c 136:* rwm", // terminals
		"c 10:229 rwm", "c 10:200 rwm", // fuse, tun
	}
	for _, m := range mounts {
		if m.Node != nil && !slices.Contains(rules, m.Node.rule()) {
			rules = append(rules, m.Node.rule())
		}
	}
	return rules
}

// devices keeps a privileged container from all other devices of the host.
func (c *config) devices(h hierarchies, mounts []Mount) error {
	group := "cgroup2"
	switch _, v1 := h.v1["devices"]; {
	case v1:
		group = "cgroup"
	case h.v2 == "":
		return errors.New("this host cannot restrict a privileged container's device access: the devices cgroup is missing")
	}
	c.set(group+".devices.deny", "a")
	for _, rule := range deviceRules(mounts) {
		c.set(group+".devices.allow", rule)
	}
	return nil
}

// setDeviceAccess allows or denies the device of a mount in a running privileged container, unless the container has
// access for another reason. On cgroup v2 only LXC's monitor can do that, because it owns the BPF program.
func (c *live) setDeviceAccess(ctx context.Context, m Mount, verb string) error {
	if m.Node == nil || !c.Spec.Privileged {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(c.Spec.Mounts), func(other Mount) bool { return other.device() == m.device() })
	if verb == "deny" && slices.Contains(deviceRules(others), m.Node.rule()) {
		return nil
	}
	if _, messages, err := bounded.Run(c.runtime.command(ctx, "lxc-cgroup", c.Spec.Name, "devices."+verb, m.Node.rule())); err != nil {
		return fmt.Errorf("%s access to the device: %w: %.8192s", verb, err, strings.TrimSpace(messages))
	}
	return nil
}
