package storage

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// testACL has version 2, and the entries user::rwx, user:7:r, group::, mask::r, other::.
	testACL = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x04\x00\x07\x00\x00\x00\x04\x00\x00\x00\xff\xff\xff\xff" +
		"\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	// testCapability is cap_net_raw=ep.
	testCapability = "\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
)

// richTree is a Filler that writes every kind of metadata that a copy must preserve.
func richTree(_ context.Context, dir string) error {
	at := func(name string) string { return filepath.Join(dir, "rootfs", name) }
	file := func(name string) error { return os.WriteFile(at(name), []byte(name), 0o644) }
	return errors.Join(
		os.MkdirAll(at("home"), 0o750), os.Chown(at("home"), 1234, 2345), unix.Setxattr(at("home"), "system.posix_acl_default", []byte(testACL), 0),
		file("version"), os.Symlink("home/none", at("link")), os.Lchown(at("link"), 5, 6),
		file("hard1"), os.Link(at("hard1"), at("hard2")), unix.Mkfifo(at("fifo"), 0o600),
		file("xattr"), unix.Setxattr(at("xattr"), "user.note", []byte("hello"), 0),
		file("acl"), unix.Setxattr(at("acl"), "system.posix_acl_access", []byte(testACL), 0),
		file("cap"), os.Chown(at("cap"), 7, 8), unix.Chmod(at("cap"), 0o4755), unix.Setxattr(at("cap"), "security.capability", []byte(testCapability), 0),
		file("sparse"), os.Truncate(at("sparse"), 2<<20), os.Chtimes(at("sparse"), time.Unix(1e9, 0), time.Unix(1e9, 0)),
		os.Chown(dir, 9, 10), os.Chmod(dir, 0o751),
	)
}

// setVersion changes the file that tells the states of a richTree apart.
func setVersion(t *testing.T, m *Manager, p Pool, v Volume, version string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(mountPath(t, m, p, v), "rootfs", "version"), []byte(version), 0o644))
}

// describe returns describeDir of a volume or snapshot.
func describe(t *testing.T, m *Manager, p Pool, v Volume) (description string) {
	t.Helper()
	if v.Kind != KindSnapshot {
		return describeDir(t, mountPath(t, m, p, v))
	}
	must(t, m.ReadVolume(t.Context(), p, v, nil, func(dir string) error {
		description = describeDir(t, dir)
		return nil
	}))
	return description
}

// describeDir returns a line with the metadata and a checksum for each entry of a directory tree.
func describeDir(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.Name() == "lost+found" || e.Name() == "backup.yaml" {
			return err
		}
		var s unix.Stat_t
		must(t, unix.Lstat(path, &s))
		fmt.Fprintf(&out, "%s %o %d:%d", strings.TrimPrefix(path, dir), s.Mode, s.Uid, s.Gid)
		if e.Type().IsRegular() {
			content, err := os.ReadFile(path)
			must(t, err)
			fmt.Fprintf(&out, " links=%d mtime=%d size=%d crc=%x dense=%v", s.Nlink, s.Mtim.Sec, s.Size, crc32.ChecksumIEEE(content), s.Blocks*512 >= 2<<20)
		}
		target, _ := os.Readlink(path)
		buffer := make([]byte, 1024)
		n, err := unix.Llistxattr(path, buffer)
		must(t, err)
		for _, name := range slices.Sorted(strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 })) {
			n, err := unix.Lgetxattr(path, name, buffer)
			must(t, err)
			fmt.Fprintf(&out, " %s=%x", name, buffer[:n])
		}
		fmt.Fprintln(&out, " ", target)
		return nil
	}))
	return out.String()
}

func requireContent(t *testing.T, m *Manager, p Pool, v Volume, want string) {
	t.Helper()
	if got := describe(t, m, p, v); got != want {
		t.Fatalf("%s has\n%swant\n%s", v.path(), got, want)
	}
}

func requireEmptyPool(t *testing.T, m *Manager, p Pool) {
	t.Helper()
	if left := remainingVolumes(t, m, p); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
