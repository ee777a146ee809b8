package delta

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func spendFreely(int64) error { return nil }

// age returns when the change times so far are old enough for stamps.
func age() { time.Sleep(StampMargin + 20*time.Millisecond) }

func update(t *testing.T, m *Mirror, source, target string, last bool) {
	t.Helper()
	_, err := m.Update(t.Context(), source, target, last, spendFreely)
	must(t, err)
}

func TestMirrorEqualsItsSourceWhateverHasChangedBetweenAndDuringItsPasses(t *testing.T) {
	t.Parallel()
	type pair struct {
		Mirror
		source, target string
	}
	r, pairs := rand.New(rand.NewPCG(3, 4)), make([]pair, 20)
	for n := range pairs {
		pairs[n].source, pairs[n].target = t.TempDir(), t.TempDir()
		for file := range 2 * cloneBatch {
			must(t, os.WriteFile(filepath.Join(pairs[n].source, strconv.Itoa(file)), nil, 0o644))
		}
		for range 80 {
			mutate(r, pairs[n].source)
		}
	}
	for range 2 {
		age()
		for n := range pairs {
			p := &pairs[n]
			var writer sync.WaitGroup
			writer.Go(func() {
				for range 10 {
					mutate(r, p.source)
				}
			})
			update(t, &p.Mirror, p.source, p.target, false)
			writer.Wait()
		}
	}
	for n := range pairs {
		p := &pairs[n]
		update(t, &p.Mirror, p.source, p.target, true)
		if got, want := describe(t, p.target), describe(t, p.source); got != want {
			t.Fatalf("the mirror has\n%swant\n%s", got, want)
		}
	}
}

func TestLastPassOfAMirrorCopiesOnlyTheChanges(t *testing.T) {
	t.Parallel()
	source, target := t.TempDir(), t.TempDir()
	if !tracksMappedWrites(source) {
		t.Skip("the file system has no usable change times")
	}
	at := func(name string) string { return filepath.Join(source, name) }
	const size = minDraftSize / 2
	must(t, errors.Join(os.Mkdir(at("a"), 0o755), os.Mkdir(at("b"), 0o755)))
	for n, name := range []string{"idle", "idle2", "idle3", "mapped", "a/file", "b/file"} {
		must(t, os.WriteFile(at(name), append(make([]byte, size-1), byte(n)), 0o644))
	}
	must(t, os.Link(at("idle"), at("a/link")))
	file, err := os.OpenFile(at("mapped"), os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	mapping, err := unix.Mmap(int(file.Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mapping)) }()
	mapping[0] = 1

	var m Mirror
	age()
	must(t, os.WriteFile(at("recent"), make([]byte, size), 0o644))
	update(t, &m, source, target, false)
	mapping[0] = 2 // the page was dirty, unless the pass has cleaned it
	must(t, unix.Renameat2(unix.AT_FDCWD, at("a"), unix.AT_FDCWD, at("b"), unix.RENAME_EXCHANGE))
	must(t, os.WriteFile(at("recent"), make([]byte, size), 0o644))
	var copied int64
	_, err = m.Update(t.Context(), source, target, true, func(n int64) error {
		copied += n
		return nil
	})
	must(t, err)
	if got, want := describe(t, target), describe(t, source); got != want {
		t.Errorf("the mirror has\n%swant\n%s", got, want)
	}
	if copied < 4*size || copied > 5*size { // the file with two names is copied again if its new name comes first
		t.Errorf("the last pass has copied %d bytes", copied)
	}
}

func TestMirrorDeletesARenamedDirectoryBeforeItCopiesItAgain(t *testing.T) {
	t.Parallel()
	var m Mirror
	source, target := t.TempDir(), t.TempDir()
	must(t, errors.Join(os.Mkdir(source+"/old", 0o755), os.WriteFile(source+"/old/file", []byte("data"), 0o644)))
	update(t, &m, source, target, true)
	must(t, os.Rename(source+"/old", source+"/new"))
	_, err := m.Update(t.Context(), source, target, true, func(int64) error {
		if _, err := os.Stat(target + "/old"); err == nil {
			return unix.ENOSPC
		}
		return nil
	})
	must(t, err)
	if got, want := describe(t, target), describe(t, source); got != want {
		t.Errorf("the mirror has\n%swant\n%s", got, want)
	}
}

func TestLastPassOfAMirrorWritesOnlyTheChangedBlocksOfABusyFile(t *testing.T) {
	t.Parallel()
	source, target := t.TempDir(), t.TempDir()
	if !tracksMappedWrites(source) {
		t.Skip("the file system has no usable change times")
	}
	const size = 8 * minDraftSize
	file, err := os.Create(source + "/database")
	must(t, err)
	defer file.Close()
	_, err = file.Write(bytes.Repeat([]byte{1}, size))
	must(t, err)
	mapping, err := unix.Mmap(int(file.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mapping)) }()
	mapping[size/2] = 2

	var m Mirror
	update(t, &m, source, target, false)
	mapping[size/2] = 3 // the page is dirty, so the change time stays
	var written int64
	_, err = m.Update(t.Context(), source, target, true, func(n int64) error {
		written += n
		return nil
	})
	must(t, err)
	if got, want := describe(t, target), describe(t, source); got != want {
		t.Errorf("the mirror has\n%swant\n%s", got, want)
	}
	if written > blockSize {
		t.Errorf("the last pass has written %d bytes", written)
	}
}

func TestDraftsFollowRandomChanges(t *testing.T) {
	t.Parallel()
	var m Mirror
	r, source, target := rand.New(rand.NewPCG(5, 6)), t.TempDir(), t.TempDir()
	for round := range 150 {
		// mutate changes the beginning of a file, and this makes it large.
		if file, err := os.OpenFile(filepath.Join(source, string(rune('a'+r.IntN(3)))), os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o644); err == nil {
			at := int64(r.IntN(2) * r.IntN(minDraftSize))
			_, err = file.WriteAt(bytes.Repeat([]byte{byte(round)}, minDraftSize), at)
			must(t, errors.Join(err, file.Truncate(at+minDraftSize+int64(r.IntN(2)*r.IntN(minDraftSize))), file.Close()))
		}
		for range r.IntN(6) {
			mutate(r, source)
		}
		last := round%2 == 1
		update(t, &m, source, target, last)
		if !last {
			continue
		}
		if got, want := describe(t, target), describe(t, source); got != want {
			t.Fatalf("in round %d the mirror has\n%swant\n%s", round, got, want)
		}
	}
}
