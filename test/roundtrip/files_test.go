package roundtrip

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// This file shares no code with the daemon. It reaches files through open directories, since paths exceed PATH_MAX.

func inDir(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}

func namesIn(t *testing.T, dir *os.File) []string {
	entries, err := os.ReadDir(inDir(dir, "."))
	must(t, err)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func oddFileName(random *rand.Rand) string {
	return pick(random, "a", "b", "c", "a\nb", " ", "-", `\`, "...", "é", "\xff\xfe", "a=b", "lost+found", "backup.yaml", "exec-output", "rootfs",
		"GNUSparseFile.0", "PaxHeaders.0", strings.Repeat("n", 100), strings.Repeat("n", 255))
}

func randomBytes(random *rand.Rand, n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(random.Uint32())
	}
	return data
}

// enter replaces an open directory by one in it, if there is one with that name.
func enter(dir *os.File, name string) *os.File {
	below, err := os.OpenFile(inDir(dir, name), unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return dir
	}
	dir.Close()
	return below
}

// descend replaces an open directory by one that is some levels below it.
func descend(dir *os.File, name string, levels int) *os.File {
	for range levels {
		_ = os.Mkdir(inDir(dir, name), 0o755) // it may exist
		dir = enter(dir, name)
	}
	return dir
}

// addLongPath creates a file whose path has over 32 KiB.
func addLongPath(t *testing.T, top string) {
	dir, err := os.Open(top)
	must(t, err)
	dir = descend(dir, strings.Repeat("d", 255), 130)
	defer dir.Close()
	must(t, os.WriteFile(inDir(dir, "f"), []byte("deep"), 0o600))
}

// changeTree replaces one entry somewhere below top.
func changeTree(t *testing.T, random *rand.Rand, top string) {
	dir, err := os.Open(top)
	must(t, err)
	defer func() { dir.Close() }()
	for range random.IntN(4) {
		dir = enter(dir, pick(random, append(namesIn(t, dir), ".")...))
	}
	if random.IntN(40) == 0 {
		dir = descend(dir, "d", 150)
	}
	name := oddFileName(random)
	path := inDir(dir, name)
	must(t, os.RemoveAll(path))
	switch random.IntN(10) {
	case 0:
		return
	case 1, 2:
		must(t, os.Mkdir(path, 0o755))
		if name == "lost+found" { // an export omits an empty one
			return
		}
	case 3:
		must(t, os.Symlink(pick(random, "a", "/etc", "../..", "\xff\n", strings.Repeat("t/", 1500)), path))
	case 4:
		must(t, unix.Mknod(path, pick[uint32](random, unix.S_IFIFO, unix.S_IFCHR), 0)) // the device is an overlayfs whiteout
	case 5:
		_ = os.Link(inDir(dir, pick(random, append(namesIn(t, dir), ".")...)), path) // it fails for a directory
		return
	case 6:
		must(t, os.WriteFile(path, nil, 0o600))
		must(t, os.Truncate(path, pick[int64](random, 1, 1<<20, 64<<20+1)))
		for range random.IntN(3) {
			writeAt(t, path, randomBytes(random, 5000), random.Int64N(2<<20))
		}
	default:
		data := randomBytes(random, pick(random, 0, 1, 511, 512, 4096, 300_000))
		must(t, os.WriteFile(path, append(data, make([]byte, pick(random, 0, 8192))...), 0o600))
	}
	setMetadata(t, random, path)
}

func setMetadata(t *testing.T, random *rand.Rand, path string) {
	const (
		noID = "\x05\x00\xff\xff\xff\xff"
		acl  = "\x02\x00\x00\x00" + "\x01\x00" + noID + "\x02\x00\x05\x00\x28\x4f\x4c\x00" + "\x04\x00" + noID + "\x10\x00" + noID + "\x20\x00" + noID
	)
	ids := []int{0, 1000, 1_000_000, 5_001_000, 1<<32 - 2}
	must(t, os.Lchown(path, pick(random, ids...), pick(random, ids...)))
	if _, err := os.Readlink(path); err != nil {
		must(t, unix.Chmod(path, random.Uint32N(0o10000)))
	}
	for range random.IntN(3) {
		attribute := pick(random,
			[2]string{"user.a", "\x00\xff\n"}, [2]string{"user.empty", ""}, [2]string{"user.a=b%3D", "c"}, [2]string{"user.\xff \n", "d"},
			[2]string{"trusted.overlay.opaque", "y"}, [2]string{"system.posix_acl_access", acl}, [2]string{"system.posix_acl_default", acl},
			[2]string{"security.capability", "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14)})
		_ = unix.Lsetxattr(path, attribute[0], []byte(attribute[1]), 0) // not every type of file takes each
	}
	stamp := unix.Timespec{Sec: pick[int64](random, -1e9, -1, 0, 1.7e9, 1e10), Nsec: pick[int64](random, 0, 1, 999_999_999)}
	must(t, unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{stamp, stamp}, unix.AT_SYMLINK_NOFOLLOW))
}

func writeAt(t *testing.T, path string, data []byte, at int64) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	_, err = file.WriteAt(data, at)
	must(t, errors.Join(err, file.Close()))
}

func imageIn(t *testing.T, dir string) string {
	images, _ := filepath.Glob(dir + "/*.img")
	if len(images) != 1 {
		t.Fatalf("%s has the images %q", dir, images)
	}
	return images[0]
}

func writeBlock(t *testing.T, random *rand.Rand, dir string) {
	writeAt(t, imageIn(t, dir), randomBytes(random, 5000), random.Int64N(4<<20-5000))
}

// files describes each file of an object, by its path.
func (s *server) files(object string) map[string]string {
	if object == blockVolume {
		return map[string]string{"image": contentOf(s.T, imageIn(s.T, s.dirOf(object)))}
	}
	top, err := os.Open(s.dirOf(object))
	must(s.T, err)
	defer top.Close()
	l := listing{s.T, map[string]string{}, map[uint64]string{}}
	l.add(top, ".", ".")
	if s.optimized && object == fileVolume { // a btrfs stream does not always have the time of its top directory
		l.files["."] = regexp.MustCompile(`mtime=\{.*?\}`).ReplaceAllString(l.files["."], "")
	}
	return l.files
}

type listing struct {
	t     *testing.T
	files map[string]string
	// firstNames has a path for each inode.
	firstNames map[uint64]string
}

func (l listing) add(dir *os.File, name, at string) {
	path := inDir(dir, name)
	var info unix.Stat_t
	must(l.t, unix.Lstat(path, &info))
	if l.firstNames[info.Ino] == "" {
		l.firstNames[info.Ino] = at
	}
	text := fmt.Sprintf("%o %d:%d mtime=%v %s", info.Mode, info.Uid, info.Gid, info.Mtim, attributesOf(l.t, path))
	if first := l.firstNames[info.Ino]; first != at {
		text += fmt.Sprintf(" link=%q", first)
	}
	switch info.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		text += contentOf(l.t, path)
	case unix.S_IFLNK:
		target, err := os.Readlink(path)
		must(l.t, err)
		text += fmt.Sprintf(" %x", sha256.Sum256([]byte(target)))
	case unix.S_IFDIR:
		below, err := os.Open(path)
		must(l.t, err)
		defer below.Close()
		names := namesIn(l.t, below)
		if at == "./lost+found" && len(names) == 0 {
			return
		}
		for _, name := range names {
			l.add(below, name, shortened(at+"/"+name))
		}
	}
	l.files[at] = text
}

func shortened(path string) string {
	if len(path) <= 100 {
		return path
	}
	return fmt.Sprintf("%.40s…%.8x", path, sha256.Sum256([]byte(path)))
}

func attributesOf(t *testing.T, path string) (text string) {
	buffer := make([]byte, 4096)
	n, err := unix.Llistxattr(path, buffer)
	must(t, err)
	for _, name := range slices.Sorted(strings.SplitSeq(string(buffer[:n]), "\x00")) {
		if name != "" {
			n, err := unix.Lgetxattr(path, name, buffer)
			must(t, err)
			text += fmt.Sprintf("%q=%x ", name, buffer[:n])
		}
	}
	return text
}

// contentOf returns the length of a file, and a hash of its blocks that are not zero.
func contentOf(t *testing.T, path string) string {
	file, err := os.Open(path)
	must(t, err)
	defer file.Close()
	hash, block := sha256.New(), make([]byte, 4096)
	for at := int64(0); ; at += int64(len(block)) {
		if at, err = file.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			break
		}
		must(t, err)
		at -= at % int64(len(block))
		n, err := file.ReadAt(block, at)
		if !errors.Is(err, io.EOF) {
			must(t, err)
		}
		if bytes.Count(block[:n], []byte{0}) < n {
			fmt.Fprintf(hash, "%d %s", at, block[:n])
		}
	}
	info, err := file.Stat()
	must(t, err)
	return fmt.Sprintf(" %d bytes %.8x", info.Size(), hash.Sum(nil))
}
