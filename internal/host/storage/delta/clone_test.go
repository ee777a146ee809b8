package delta

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/powerloss"
)

func inodesOf(t *testing.T, dir string) map[uint64]bool {
	inodes := map[uint64]bool{}
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var s unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &s))
		inodes[s.Ino] = true
		return err
	}))
	return inodes
}

func TestCloneEqualsItsSourceWhateverTheDonorHas(t *testing.T) {
	r, reused := rand.New(rand.NewPCG(1, 2)), 0
	for range 30 {
		base := t.TempDir()
		source, donor, target := filepath.Join(base, "source"), filepath.Join(base, "donor"), filepath.Join(base, "target")
		must(t, os.Mkdir(source, 0o755))
		for range 60 {
			mutate(r, source)
		}
		want := describe(t, source)
		must(t, Clone(t.Context(), source, donor, "", nil))
		if got := describe(t, donor); got != want {
			t.Fatalf("the clone has\n%swant\n%s", got, want)
		}
		for range 6 {
			mutate(r, donor)
		}
		before := describe(t, donor)
		must(t, Clone(t.Context(), source, target, donor, nil))
		if got := describe(t, target); got != want || describe(t, donor) != before {
			t.Fatalf("with the donor\n%sthe clone has\n%swant\n%s", before, got, want)
		}
		ofSource, ofDonor := inodesOf(t, source), inodesOf(t, donor)
		for number := range inodesOf(t, target) {
			if ofSource[number] {
				t.Fatal("the clone shares an inode with its source")
			} else if ofDonor[number] {
				reused++
			}
		}
	}
	if reused == 0 {
		t.Error("no file of a donor was reused")
	}
}

func TestParallelCloneKeepsHardLinksAndDirectoryTimes(t *testing.T) {
	source, target := t.TempDir(), filepath.Join(t.TempDir(), "target")
	at := func(n int) string { return filepath.Join(source, fmt.Sprint(n%4), fmt.Sprint(n)) }
	for n := range 16 * cloneBatch {
		must(t, os.MkdirAll(filepath.Dir(at(n)), 0o755))
		if n%3 == 0 {
			must(t, os.WriteFile(at(n), nil, 0o644))
		} else {
			must(t, os.Link(at(n-1), at(n)))
		}
	}
	must(t, Clone(t.Context(), source, target, "", nil))
	if got, want := describe(t, target), describe(t, source); got != want {
		t.Errorf("the clone has\n%swant\n%s", got, want)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Clone(ctx, source, target+"2", "", nil); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled clone returns %v", err)
	}
}

func TestCloneComparesTheDonorToItsLastByteAndKeepsAccessTimes(t *testing.T) {
	source, donor, target := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "target")
	content, accessed, modified := bytes.Repeat([]byte{1}, 2*runSize+1), time.Unix(2e9, 1), time.Unix(1e9, 2)
	for n, dir := range []string{donor, source} {
		content[len(content)-1] = byte(n)
		must(t, os.WriteFile(filepath.Join(dir, "file"), content, 0o644))
		must(t, os.Chtimes(filepath.Join(dir, "file"), accessed, modified))
	}
	must(t, Clone(t.Context(), source, target, donor, nil))
	var s unix.Stat_t
	if must(t, unix.Stat(filepath.Join(target, "file"), &s)); !time.Unix(s.Atim.Unix()).Equal(accessed) {
		t.Errorf("the access time is %v", s.Atim)
	}
	if got, err := os.ReadFile(filepath.Join(target, "file")); !bytes.Equal(got, content) {
		t.Errorf("the clone has the donor's content: %v", err)
	}
}

// After a failed writeback, the page cache has the right content, and the disk does not.
func TestCloneComparesWhatTheDonorHasOnTheDisk(t *testing.T) {
	powerloss.Need(t)
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	const script = `truncate -s 8M "$0" && mkfs.ext4 -q -b 4096 -O ^has_journal "$0" && mount -o loop "$0" "$1"`
	if output, err := exec.Command("sh", "-c", script, image, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	defer func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	source, donor, target := dir+"/source", dir+"/donor", dir+"/target"
	write := func(path string) {
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		must(t, os.WriteFile(path, []byte("content of "+filepath.Base(path)), 0o644))
		must(t, os.Chtimes(path, time.Unix(1e9, 0), time.Unix(1e9, 0)))
	}
	write(donor + "/damaged")
	write(donor + "/intact")
	must(t, exec.Command("sync", "-f", dir).Run())
	blocks, err := os.ReadFile(image)
	must(t, err)
	disk, err := os.OpenFile(image, os.O_WRONLY, 0)
	must(t, err)
	defer disk.Close()
	_, err = disk.WriteAt([]byte("lost"), int64(bytes.Index(blocks, []byte("content of damaged"))))
	must(t, err)
	write(donor + "/unsynced")

	isReused := map[string]bool{"damaged": false, "intact": true, "unsynced": true}
	for name := range isReused {
		write(source + "/" + name)
	}
	must(t, Clone(t.Context(), source, target, donor, nil))
	for name, want := range isReused {
		var s unix.Stat_t
		must(t, unix.Stat(target+"/"+name, &s))
		if got := s.Nlink > 1; got != want {
			t.Errorf("the %s file is reused: %t, want %t", name, got, want)
		}
	}
}

func TestCloneCopiesAFileOfTheDonorThatIsOpenForWriting(t *testing.T) {
	source, donor, target := t.TempDir(), filepath.Join(t.TempDir(), "donor"), filepath.Join(t.TempDir(), "target")
	must(t, os.WriteFile(filepath.Join(source, "file"), []byte("then"), 0o644))
	must(t, Clone(t.Context(), source, donor, "", nil))
	writer, err := os.OpenFile(filepath.Join(donor, "file"), os.O_WRONLY, 0)
	must(t, err)
	defer writer.Close()
	must(t, Clone(t.Context(), source, target, donor, nil))
	_, err = writer.WriteString("late")
	must(t, err)
	if got, err := os.ReadFile(filepath.Join(target, "file")); string(got) != "then" {
		t.Errorf("the clone has %q: %v", got, err)
	}
}

func TestCloneSharesNoFileBeyondTheReachOfAbsolutePaths(t *testing.T) {
	source, donor, target := t.TempDir(), filepath.Join(t.TempDir(), "donor"), filepath.Join(t.TempDir(), "target")
	far := strings.Repeat(strings.Repeat("d", 250)+"/", maxSharedPath/250+1)
	must(t, os.MkdirAll(filepath.Join(source, far), 0o755))
	must(t, errors.Join(os.WriteFile(filepath.Join(source, "near"), nil, 0o644), os.WriteFile(filepath.Join(source, far, "far"), nil, 0o644)))
	must(t, Clone(t.Context(), source, donor, "", nil))
	must(t, Clone(t.Context(), source, target, donor, nil))
	var near, distant unix.Stat_t
	must(t, errors.Join(unix.Stat(filepath.Join(target, "near"), &near), unix.Stat(filepath.Join(target, far, "far"), &distant)))
	if near.Nlink != 2 || distant.Nlink != 1 {
		t.Errorf("the near file has %d names, and the distant one %d", near.Nlink, distant.Nlink)
	}
}

// The fallback for a refused tree ignores the attributes that it cannot set, so it must not follow a fault of the disk.
func TestOnlyAnInvalidAttributeCountsAsARefusal(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "file"))
	must(t, err)
	defer file.Close()
	if err := (node{fd: int(file.Fd())}).setAttribute("user.large", strings.Repeat("x", maxAttribute+1)); !IsRefused(err) {
		t.Errorf("an attribute beyond the kernel's limit: %v", err)
	}
	for _, fault := range []error{unix.EIO, unix.ENOSPC, unix.EDQUOT, unix.EROFS} {
		if IsRefused(errors.Join(errAttribute, fault)) {
			t.Errorf("%v counts as a refusal", fault)
		}
	}
}

func TestFailedBatchLeavesNoFileOpen(t *testing.T) {
	base := t.TempDir()
	source, donor, target := filepath.Join(base, "source"), filepath.Join(base, "donor"), filepath.Join(base, "target")
	must(t, errors.Join(os.Mkdir(source, 0o755), os.Mkdir(target, 0o755)))
	names := []string{"equal", "older", "taken", "skipped"}
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(source, name), []byte(name), 0o644))
	}
	must(t, Clone(t.Context(), source, donor, "", nil))
	must(t, os.Chtimes(filepath.Join(donor, "older"), time.Time{}, time.Unix(1, 0)))
	must(t, os.Mkdir(filepath.Join(target, "taken"), 0o755))

	ctx, fail := context.WithCancelCause(t.Context())
	defer fail(nil)
	d, err := dirSet{from: unix.AT_FDCWD, to: unix.AT_FDCWD, donor: unix.AT_FDCWD}.open(source, target, donor)
	must(t, err)
	(&cloner{ctx: ctx, fail: fail}).entries(d, names, make([]byte, runSize))
	d.close()
	if failed, ok := errors.AsType[*os.PathError](context.Cause(ctx)); !ok || failed.Path != "taken" {
		t.Errorf("the batch ends with %v", context.Cause(ctx))
	}
	descriptors, err := filepath.Glob("/proc/self/fd/*")
	must(t, err)
	for _, descriptor := range descriptors {
		if path, _ := os.Readlink(descriptor); strings.HasPrefix(path, base) {
			t.Errorf("%s is still open", path)
		}
	}
}

func TestFileOfTheDonorThatChangesBeforeItsTurnIsCopied(t *testing.T) {
	for name, change := range map[string]func(t *testing.T, path string){
		"appended": func(t *testing.T, path string) { must(t, os.WriteFile(path, []byte("then and later"), 0o644)) },
		"linked":   func(t *testing.T, path string) { must(t, os.Link(path, path+"2")) },
		"replaced": func(t *testing.T, path string) {
			must(t, os.Remove(path))
			must(t, os.WriteFile(path, []byte("late"), 0o644))
		},
		"opened": func(t *testing.T, path string) {
			writer, err := os.OpenFile(path, os.O_WRONLY, 0)
			must(t, err)
			t.Cleanup(func() { writer.Close() })
		},
	} {
		t.Run(name, func(t *testing.T) {
			source, donor, target := t.TempDir(), filepath.Join(t.TempDir(), "donor"), t.TempDir()
			must(t, os.WriteFile(filepath.Join(source, "file"), []byte("then"), 0o644))
			must(t, Clone(t.Context(), source, donor, "", nil))
			d, err := dirSet{from: unix.AT_FDCWD, to: unix.AT_FDCWD, donor: unix.AT_FDCWD}.open(source, target, donor)
			must(t, err)
			defer d.close()
			buffer := make([]byte, runSize)
			c := &cloner{ctx: t.Context()}
			f, err := c.prepareFile(d, "file", buffer)
			must(t, err)
			defer f.close()
			change(t, filepath.Join(donor, "file"))
			must(t, c.file(d, f, buffer))
			var s unix.Stat_t
			must(t, unix.Stat(filepath.Join(target, "file"), &s))
			if got, err := os.ReadFile(filepath.Join(target, "file")); string(got) != "then" || s.Nlink != 1 {
				t.Errorf("the clone has %q under %d names: %v", got, s.Nlink, err)
			}
		})
	}
}
