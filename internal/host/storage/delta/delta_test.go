package delta

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// diff returns the delta from base, and the new index.
func diff(t testing.TB, dir string, base []byte, asOf time.Time) (delta, index []byte) {
	t.Helper()
	var d, i bytes.Buffer
	o := Options{Delta: &d, Index: &i, AsOf: asOf}
	if base != nil {
		o.Base = bytes.NewReader(base)
	}
	must(t, Diff(t.Context(), dir, o))
	return d.Bytes(), i.Bytes()
}

// describe lists a tree without the code under test.
func describe(t testing.TB, dir string) string {
	t.Helper()
	var out strings.Builder
	first := map[uint64]string{}
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var s unix.Stat_t
		must(t, errors.Join(err, unix.Lstat(path, &s)))
		name, content, note := strings.TrimPrefix(path, dir), []byte(nil), make([]byte, 8)
		if first[s.Ino] == "" {
			first[s.Ino] = name
		}
		if e.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		target, _ := os.Readlink(path)
		_, _ = unix.Lgetxattr(path, "user.note", note)
		fmt.Fprintf(&out, "%s =%s %o %v %d %x %q %q\n", name, first[s.Ino], s.Mode, s.Mtim, len(content), crc32.ChecksumIEEE(content), target, note)
		return err
	}))
	return out.String()
}

// mutate makes one random change. Many fail, which is harmless.
func mutate(r *rand.Rand, dir string) {
	pick := func() string {
		return filepath.Join(dir, []string{"a", "b", "c", "d", "d/a", "d/b", "d/d", "d/d/a", "e", "e/a"}[r.IntN(10)])
	}
	path, at := pick(), int64(r.IntN(40)*pageSize+r.IntN(2)*r.IntN(pageSize))
	file, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err == nil {
		defer file.Close()
	}
	switch r.IntN(14) {
	case 0, 1:
		_ = os.WriteFile(path, []byte("new"), 0o644)
	case 2:
		_ = os.Mkdir(path, 0o755)
	case 3:
		_ = os.RemoveAll(path)
	case 4:
		_ = os.Rename(path, pick())
	case 5:
		_ = os.Link(path, pick())
	case 6:
		_ = os.Symlink("none/none", path)
	case 7:
		_ = file.Truncate(at)
	case 8:
		_ = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, int64(1+r.IntN(3*blockSize)))
	case 9:
		_ = unix.Lsetxattr(path, "user.note", []byte{byte(r.Int())}, 0)
	case 10:
		_ = unix.Lremovexattr(path, "user.note")
	default:
		_, _ = file.WriteAt(bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(3*blockSize)), at)
	}
}

func TestPatchFollowsRandomChanges(t *testing.T) {
	r, source, target := rand.New(rand.NewPCG(1, 2)), t.TempDir(), t.TempDir()
	var index, delta []byte
	for round := range 400 {
		for range r.IntN(8) {
			mutate(r, source)
		}
		if round%5 == 4 { // as in a refresh
			mutate(r, target)
			_, index = diff(t, target, nil, time.Time{})
		}
		delta, index = diff(t, source, index, time.Now())
		must(t, Patch(t.Context(), target, bytes.NewReader(delta), Limits{}))
		if got, want := describe(t, target), describe(t, source); got != want {
			t.Fatalf("round %d: got\n%swant\n%s", round, got, want)
		}
		if again, _ := diff(t, source, index, time.Now()); len(again) > 0 {
			t.Fatalf("round %d: an unchanged tree has a delta of %d bytes", round, len(again))
		}
	}
}

func TestStoreThroughAMappingIsNoticed(t *testing.T) {
	dir := t.TempDir()
	var disk unix.Statfs_t
	if must(t, unix.Statfs(dir, &disk)); disk.Type == unix.TMPFS_MAGIC {
		t.Skip("tmpfs does not track stores")
	}
	file, err := os.Create(filepath.Join(dir, "db"))
	must(t, errors.Join(err, file.Truncate(pageSize)))
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 0, pageSize, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mapped)
	mapped[0] = 1
	_, index := diff(t, dir, nil, time.Now().Add(time.Hour))
	for start := time.Now(); time.Since(start) < 20*time.Millisecond; { // stands for StampMargin
		if unchanged, err := Unchanged(t.Context(), dir, bytes.NewReader(index)); !unchanged {
			t.Fatal("the stamp was not recorded:", err)
		}
	}
	mapped[0] = 2
	if delta, _ := diff(t, dir, index, time.Time{}); len(delta) == 0 {
		t.Error("the store was missed")
	}
}

// seed returns a delta with every kind of record, and its index.
func seed(f *testing.F) (delta, index []byte) {
	dir := f.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must(f, errors.Join(os.Mkdir(at("out"), 0o755), os.WriteFile(at("out/file"), []byte("data"), 0o644), os.Link(at("out/file"), at("same")),
		os.Symlink("../outside", at("up")), unix.Mkfifo(at("pipe"), 0o600)))
	return diff(f, dir, nil, time.Time{})
}

func FuzzPatchStaysInside(f *testing.F) {
	delta, _ := seed(f)
	f.Add(delta)
	f.Add(bytes.Replace(delta, []byte("\x03out\x01"), []byte("\x03out\x00"), 1))
	f.Add(bytes.Replace(delta, []byte("\x03out\x01"), []byte("\x02..\x00"), 1))
	f.Add(bytes.Replace(delta, []byte("\x08out/file"), []byte("\x07to/file"), 1))
	f.Add(bytes.Replace(delta, []byte("\x08out/file"), []byte("\x0f../outside/file"), 1))
	f.Fuzz(func(t *testing.T, delta []byte) {
		top := t.TempDir()
		at := func(name string) string { return filepath.Join(top, name) }
		must(t, errors.Join(os.Mkdir(at("volume"), 0o755), os.Mkdir(at("outside"), 0o755), os.WriteFile(at("outside/file"), nil, 0o600),
			os.Symlink("../outside", at("volume/out")), os.Symlink("../outside", at("volume/to"))))
		before := describe(t, at("outside"))
		_ = Patch(t.Context(), at("volume"), bytes.NewReader(delta), Limits{})
		var s unix.Stat_t
		entries, err := os.ReadDir(top)
		if must(t, errors.Join(err, unix.Stat(at("outside/file"), &s))); describe(t, at("outside")) != before || s.Nlink != 1 || len(entries) != 2 {
			t.Error("the delta has left its directory")
		}
	})
}

func FuzzIndex(f *testing.F) {
	_, index := seed(f)
	f.Add(index)
	f.Add(index[:len(index)/2])
	dir := f.TempDir()
	must(f, errors.Join(os.Mkdir(filepath.Join(dir, "out"), 0o755), os.WriteFile(filepath.Join(dir, "out/file"), []byte("other"), 0o644)))
	f.Fuzz(func(t *testing.T, index []byte) {
		_ = Diff(t.Context(), dir, Options{Base: bytes.NewReader(index), Delta: io.Discard, Index: io.Discard}) // must not panic or hang
	})
}

// The test changes a hash in the index, because no system call damages a file without a new change time.
func TestOnlyADifferenceWithoutAChangeIsDamage(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "sub"), 0o700))
	names := []string{"changed", "deleted", "intact", "sub/damaged", "sub/replaced", "worn"}
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(dir, name), append(make([]byte, blockSize), name...), 0o600))
	}
	_, index := diff(t, dir, nil, time.Now().Add(time.Hour))
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == "intact" }) {
		block := make([]byte, blockSize)
		copy(block, name)
		sum := hashOf(block)
		index[bytes.Index(index, sum[:])]++
	}
	must(t, os.Truncate(filepath.Join(dir, "changed"), blockSize+1))
	must(t, errors.Join(os.Remove(filepath.Join(dir, "deleted")), os.Remove(filepath.Join(dir, "sub/replaced"))))
	must(t, os.Mkdir(filepath.Join(dir, "sub/replaced"), 0o700))
	for limit, want := range map[int][]string{10: {"/sub/damaged", "/worn"}, 1: {"/sub/damaged"}} {
		if got, err := FindDamage(t.Context(), dir, bytes.NewReader(index), limit); err != nil || !slices.Equal(got, want) {
			t.Errorf("FindDamage with the limit %d = %q, %v; want %q", limit, got, err, want)
		}
	}
	if got, err := FindDamage(t.Context(), dir, bytes.NewReader(index[:len(index)-4]), 10); err != nil || got != nil {
		t.Errorf("FindDamage with a truncated index = %q, %v", got, err)
	}
}
