package storage

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

var histories = flag.Int("histories", 1, "the number of random histories that are transferred")

// A history changes a btrfs volume at random, as a container with Docker or snapper could.
type history struct {
	*rand.Rand
	top string
}

// pick returns an existing path for which accept is true, or the top directory.
func (h history) pick(accept func(fs.DirEntry) bool) string {
	paths := []string{h.top}
	_ = filepath.WalkDir(h.top, func(path string, e fs.DirEntry, err error) error {
		if err == nil && path != h.top && accept(e) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths[h.IntN(len(paths))]
}

func (h history) existing() string  { return h.pick(func(fs.DirEntry) bool { return true }) }
func (h history) directory() string { return h.pick(fs.DirEntry.IsDir) }
func (h history) file() string {
	return h.pick(func(e fs.DirEntry) bool { return e.Type().IsRegular() })
}

// name returns a path that may exist. One of the names is like those that a send stream uses temporarily.
func (h history) name() string {
	return filepath.Join(h.directory(), []string{"a", "b", "c", "d", "o260-9-0"}[h.IntN(5)])
}

// change attempts one change. Many fail.
func (h history) change() {
	switch h.IntN(24) {
	case 0, 1, 2:
		if path := h.name(); !isSpecial(path) {
			_ = os.WriteFile(path, bytes.Repeat([]byte{byte(h.Int())}, h.IntN(30_000)), 0o644)
		}
	case 3, 4, 5, 6:
		_ = os.Mkdir(h.name(), 0o755)
	case 7, 8:
		h.withParent(h.name(), func(dir *os.File, name string) { _ = archive.CreateSubvolume(int(dir.Fd()), name) })
	case 9:
		if source, err := openDir(h.pick(func(e fs.DirEntry) bool { return e.IsDir() && e.Name() == "a" })); err == nil {
			h.withParent(h.name(), func(dir *os.File, name string) { _ = createSnapshot(source, dir, name, h.IntN(2) == 0) })
			source.Close()
		}
	case 10, 11:
		if path := h.existing(); path != h.top {
			_ = os.RemoveAll(path)
		}
	case 12, 13:
		if from := h.existing(); from != h.top {
			_ = os.Rename(from, h.name())
		}
	case 14:
		// The exchange of a placeholder can corrupt the file system and abort its transaction.
		if a, b := h.existing(), h.existing(); a != h.top && b != h.top && !isPlaceholder(a) && !isPlaceholder(b) {
			_ = unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
		}
	case 15:
		_ = os.Link(h.existing(), h.name())
	case 16:
		_ = os.Symlink(fmt.Sprint("none/", h.IntN(3)), h.name())
	case 17:
		kind := []uint32{unix.S_IFIFO, unix.S_IFSOCK, unix.S_IFCHR, unix.S_IFBLK}[h.IntN(4)]
		_ = unix.Mknod(h.name()+"-special", kind|0o640, int(unix.Mkdev(0, uint32(h.IntN(2)*300))))
	case 18, 19, 20, 21:
		h.changeMetadata(h.existing())
	default:
		h.changeContent(h.file())
	}
}

func isPlaceholder(path string) bool {
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && s.Ino == placeholderInode
}

func isSpecial(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular()
}

func (h history) withParent(path string, f func(dir *os.File, name string)) {
	if dir, err := openDir(filepath.Dir(path)); err == nil {
		f(dir, filepath.Base(path))
		dir.Close()
	}
}

func (h history) changeMetadata(path string) {
	attribute := []string{"user.note", "trusted.note", "security.capability", "system.posix_acl_access", "system.posix_acl_default"}[h.IntN(5)]
	switch h.IntN(7) {
	case 0:
		_ = os.Lchown(path, h.IntN(3), h.IntN(3))
	case 1:
		if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSymlink {
			_ = unix.Chmod(path, uint32(h.IntN(0o10000)))
		}
	case 2:
		stamp := unix.Timespec{Sec: h.Int64N(3e9) - 1e9, Nsec: h.Int64N(1e9)}
		_ = unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{stamp, stamp}, unix.AT_SYMLINK_NOFOLLOW)
	case 3:
		_ = unix.Lremovexattr(path, attribute)
	default:
		value := strings.Repeat("v", h.IntN(3))
		if strings.HasPrefix(attribute, "system.") {
			value = testACL
		} else if attribute == "security.capability" {
			value = testCapability
		}
		_ = unix.Lsetxattr(path, attribute, []byte(value), 0)
	}
}

func (h history) changeContent(path string) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer file.Close()
	at, length := h.Int64N(40_000), 1+h.Int64N(20_000)
	switch h.IntN(5) {
	case 0:
		_ = file.Truncate(at)
	case 1:
		mode := []uint32{0, unix.FALLOC_FL_KEEP_SIZE, unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE}[h.IntN(3)]
		_ = unix.Fallocate(int(file.Fd()), mode, at, length)
	case 2: // a reflink
		if from, err := os.Open(h.file()); err == nil {
			_, _ = file.ReadFrom(from)
			from.Close()
		}
	default:
		_, _ = file.WriteAt(bytes.Repeat([]byte{byte(h.IntN(3))}, int(length)), at)
	}
}

// describeExactly lists everything that a transfer preserves of a tree, in any file system.
func describeExactly(t *testing.T, top string) (lines []string) {
	t.Helper()
	firstNames := map[[2]uint64]string{}
	must(t, filepath.WalkDir(top, func(path string, e fs.DirEntry, err error) error {
		var s unix.Stat_t
		must(t, errors.Join(err, unix.Lstat(path, &s)))
		if path != top && e.IsDir() && s.Ino == placeholderInode {
			return nil
		}
		name, inode := "."+strings.TrimPrefix(path, top), [2]uint64{s.Dev, s.Ino}
		line := fmt.Sprintf("%s %o %d:%d mtime=%v device=%x", name, s.Mode, s.Uid, s.Gid, s.Mtim, s.Rdev)
		if first, ok := firstNames[inode]; ok {
			line += " same as " + first
		} else {
			firstNames[inode] = name
		}
		if e.Type().IsRegular() {
			content, err := os.ReadFile(path)
			must(t, err)
			line += fmt.Sprintf(" size=%d crc=%x", len(content), crc32.ChecksumIEEE(content))
		}
		target, _ := os.Readlink(path)
		lines = append(lines, fmt.Sprint(line, " ", target, describeAttributes(t, path, path != top && e.IsDir(), s.Ino)))
		return nil
	}))
	return lines
}

// describeAttributes returns the extended attributes of a path, including the one that stands for a nested subvolume.
func describeAttributes(t *testing.T, path string, maybeSubvolume bool, ino uint64) map[string]string {
	attributes, buffer := map[string]string{}, make([]byte, 1024)
	n, err := unix.Llistxattr(path, buffer)
	must(t, err)
	for _, name := range strings.FieldsFunc(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Lgetxattr(path, name, buffer)
		must(t, err)
		attributes[name] = fmt.Sprintf("%x", buffer[:n])
	}
	if maybeSubvolume {
		dir, err := openDir(path)
		must(t, err)
		defer dir.Close()
		if mark := archive.SubvolumeMark(int(dir.Fd()), ino); mark != "" {
			attributes[archive.SubvolumeAttribute] = fmt.Sprintf("%x", mark)
		}
	}
	return attributes
}

func requireExactly(t *testing.T, what, dir string, want []string) {
	t.Helper()
	got := describeExactly(t, dir)
	without := func(a, b []string) string {
		return strings.Join(slices.DeleteFunc(slices.Clone(a), func(line string) bool { return slices.Contains(b, line) }), "\n")
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s has\n%s\nin place of\n%s", what, without(got, want), without(want, got))
	}
}

// The kernel defers the removal until it has sent the inode whose number is the ID of the subvolume, and there is none.
func TestDeletedDirectoryWithASubvolumeLeavesNoOrphan(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, to := t.Context(), ContainerVolume("1"), ContainerVolume("2")
		must(t, m.CreateVolume(ctx, p, v, nil))
		top := mountPath(t, m, p, v)
		must(t, os.Mkdir(filepath.Join(top, "old"), 0o755))
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			mustRun(t, "btrfs", "subvolume", "create", filepath.Join(top, "old", name))
		}
		must(t, errors.Join(m.CloneVolume(ctx, p, v, v.Snapshot("s")), os.RemoveAll(filepath.Join(top, "old"))))
		must(t, os.Rename(filepath.Join(top, "rootfs"), filepath.Join(top, "o257-9-9"))) // this one must stay
		_, err := transfer(ctx, m, Outgoing{Sources: []Source{{Pool: p, Volume: v, Snapshots: []NamedSnapshot{{"s", "s"}}}}},
			Incoming{Targets: []Target{{Pool: p, Volume: to, Snapshots: map[string]string{"s": "t"}}}})
		must(t, err)
		requireExactly(t, "the copy", mountPath(t, m, p, to), describeExactly(t, top))
	})
}

// Each round goes from btrfs to btrfs as a stream, from there to dir as a file delta, and from dir to btrfs. Each is verified as a move
// is. The streams reverse their direction once, as in a switchover.
//
//test:long
func TestRandomHistoriesWithNestedSubvolumesArriveExactly(t *testing.T) {
	for seed := range uint64(*histories) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, a Pool) { transferHistory(t, m, a, seed) })
		})
	}
}

func transferHistory(t *testing.T, m *Manager, a Pool, seed uint64) {
	ctx, b := t.Context(), smallPool("btrfs")
	b.ID, b.Name = b.ID+"2", b.Name+"2"
	b, dir := createPool(t, m, b), createPool(t, m, Pool{ID: "dir", Name: "dir", Driver: "dir"})
	third, random := b, rand.New(rand.NewPCG(seed, 14))
	replicate := func(chain string, from Pool, v Volume, to Pool, want []string) (number uint64, copied Volume) {
		t.Helper()
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: from, Volume: v, Chain: chain}}, Verify: &Verification{}}
		round, err := transfer(ctx, m, out, Incoming{Checkpoint: true, Targets: []Target{{Pool: to, Volume: v, Chain: chain}}})
		must(t, errors.Join(err, m.DeleteCheckpoints(ctx, from, chain, round.Number), m.DeleteCheckpoints(ctx, to, chain, round.Number)))
		all, err := listCheckpoints(ctx, m.drivers[to.Driver], to, chain)
		must(t, err)
		copied = SnapshotVolume(all[0].id(chain))
		must(t, m.ReadVolume(ctx, to, copied, nil, func(path string) error {
			requireExactly(t, fmt.Sprintf("round %d of %s", round.Number, chain), path, want)
			return nil
		}))
		return round.Number, copied
	}
	v := ContainerVolume("0")
	must(t, m.CreateVolume(ctx, a, v, richTree))
	must(t, unix.Setxattr(mountPath(t, m, a, v), defaultACL, []byte(testACL), 0)) // a stream creates its inodes there
	var snapshots []NamedSnapshot
	var states [][]string
	for n := range 6 {
		h := history{random, mountPath(t, m, a, v)}
		for range 40 {
			h.change()
		}
		want := describeExactly(t, h.top)
		number, _ := replicate("streams", a, v, b, want)
		_, onDir := replicate("to-dir", a, v, dir, want)
		replicate("from-dir", dir, onDir, third, want)
		if a.ID != third.ID {
			snapshots, states = append(snapshots, NamedSnapshot{fmt.Sprint(n), fmt.Sprint("s", n)}), append(states, want)
			must(t, m.CloneVolume(ctx, a, v, v.Snapshot(fmt.Sprint("s", n))))
		}
		if n == 3 {
			requireOptimizedArchive(t, m, a, v, snapshots, b, states)
			v, a, b = ContainerVolume("promoted"), b, a
			must(t, m.ActivateCheckpoint(ctx, a, "streams", number, v))
		}
	}
}

var deviceLine = regexp.MustCompile(` [26]([0-7]{4} .*) device=\w+`)

// requireOptimizedArchive exports the snapshots of a volume, and requires that they are imported as states describes them.
func requireOptimizedArchive(t *testing.T, m *Manager, from Pool, v Volume, snapshots []NamedSnapshot, to Pool, states [][]string) {
	var packed bytes.Buffer
	w, imported := tar.NewWriter(&packed), Volume{Project: "default", Name: "imported"}
	custom := Volume{Project: "default", Name: "exported"} // a container must keep its rootfs
	must(t, m.CloneVolume(t.Context(), from, v, custom))
	must(t, errors.Join(m.SendNative(t.Context(), from, custom, snapshots, nil, nil, w), w.Close()))
	must(t, m.ReceiveNative(t.Context(), to, imported, snapshots, tar.NewReader(&packed), nil))
	for n, s := range snapshots {
		must(t, m.ReadVolume(t.Context(), to, SnapshotVolume(s.ID), nil, func(path string) error {
			want := slices.Clone(states[n])
			for i := range want { // an import makes devices unusable
				want[i] = deviceLine.ReplaceAllString(want[i], " 2$1 device=0")
			}
			requireExactly(t, "the imported snapshot "+s.Name, path, want)
			return nil
		}))
	}
}
