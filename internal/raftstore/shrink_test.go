package raftstore

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"incusd/api"
)

var discard = slog.New(slog.DiscardHandler)

// longAgo returns the directory of a local database whose log once had 20 MB. Only the last entries are left.
func longAgo(t *testing.T, voted bool) *disk {
	t.Helper()
	d, err := openDisk(&Config{Dir: filepath.Join(t.TempDir(), "replica"), Create: true, Logger: discard})
	if err != nil {
		t.Fatal(err)
	}
	if voted {
		if err := d.db.SetUint64(keyCurrentTerm, 7); err != nil {
			t.Fatal(err)
		}
	}
	for i := range uint64(40) {
		if err := d.db.StoreLogs(entries(i+1, i+1, 500<<10)); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.db.DeleteRange(1, 38); err != nil {
		t.Fatal(err)
	}
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	return d
}

func TestLogFileThatIsMostlyFreeIsMadeAnew(t *testing.T) {
	d := longAgo(t, true)
	path := logFile(d.dir)
	if err := os.WriteFile(path+shrunkSuffix, []byte("left over"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.openLog(), sweepShrunk(path)); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	if _, err := os.Stat(path + shrunkSuffix); !os.IsNotExist(err) {
		t.Errorf("what a crash has left is still there: %v", err)
	}
	stat := func() os.FileInfo {
		t.Helper()
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	shrink := func(minSize int64) (done bool) {
		t.Helper()
		before := stat()
		if err := d.db.shrink(minSize); err != nil {
			t.Fatal(err)
		}
		return !os.SameFile(before, stat())
	}
	if shrink(stat().Size() + 1) {
		t.Error("a file below the size was made anew")
	}
	before := stat().Size()
	if !shrink(before) || stat().Size() > 4<<20 || stat().Mode().Perm() != 0o600 {
		t.Errorf("the file has %d bytes, and had %d; mode %v", stat().Size(), before, stat().Mode())
	}
	term, err := d.db.GetUint64(keyCurrentTerm)
	if err != nil || term != 7 {
		t.Errorf("term %d, %v", term, err)
	}
	for index, want := range map[uint64]error{38: raft.ErrLogNotFound, 39: nil, 40: nil} {
		var l raft.Log
		if err := d.db.GetLog(index, &l); err != want || err == nil && len(l.Data) != 500<<10 {
			t.Errorf("entry %d has %d bytes, %v", index, len(l.Data), err)
		}
	}
	if err := d.db.StoreLogs(entries(41, 60, 500<<10)); err != nil {
		t.Fatal(err)
	}
	if shrink(1 << 20) {
		t.Error("a file that is mostly used was made anew")
	}
}

// Raft goes on writing and reading while its file is replaced.
func TestLogFileIsMadeAnewWhileItIsUsed(t *testing.T) {
	d := longAgo(t, true)
	if err := d.openLog(); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	var users sync.WaitGroup
	var made atomic.Int32
	const last = 140
	users.Go(func() {
		for i := uint64(41); i <= last; i++ {
			if err := d.db.StoreLogs(entries(i, i, 100<<10)); err != nil {
				t.Error(err)
			}
			if err := d.db.DeleteRange(1, i-10); err != nil {
				t.Error(err)
			}
		}
		made.Store(last)
	})
	users.Go(func() {
		for made.Load() < last {
			if term, err := d.db.GetUint64(keyCurrentTerm); err != nil || term != 7 {
				t.Errorf("term %d, %v", term, err)
				return
			}
		}
	})
	for made.Load() < last {
		if err := d.db.shrink(0); err != nil {
			t.Error(err)
		}
	}
	users.Wait()
	first, err1 := d.db.FirstIndex()
	end, err2 := d.db.LastIndex()
	if err := errors.Join(err1, err2); err != nil || first != last-9 || end != last {
		t.Errorf("the log has the entries %d to %d, %v", first, end, err)
	}
}

// If the copy cannot be made, or is not valid, the log file stays as it is.
func TestLogFileStaysWhereItsCopyFails(t *testing.T) {
	d := longAgo(t, false)
	path := logFile(d.dir)
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := shrinkLog(path); !errors.Is(err, api.StoreDamaged) {
		t.Errorf("a replica without a term: %v", err)
	}
	if after, err := os.Stat(path); err != nil || !os.SameFile(before, after) {
		t.Errorf("the log file is another one: %v", err)
	}
	if _, err := os.Stat(path + shrunkSuffix); !os.IsNotExist(err) {
		t.Errorf("the copy is still there: %v", err)
	}

	old, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	if err := copyLog("/dev/full", old); !IsDiskFull(err) {
		t.Errorf("a copy on a full disk: %v", err)
	}
}

// Until its directory is synced, a power cut can bring back the replaced file. A vote in the new file would be lost.
func TestLogAcceptsNoWritesAfterAFailedDirectorySync(t *testing.T) {
	d := longAgo(t, true)
	if err := d.openLog(); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	if err := d.db.StoreLogs(entries(41, 41, tooLong*minLogBytes)); err != nil { // large enough for tidy
		t.Fatal(err)
	}
	if err := d.db.DeleteRange(41, 41); err != nil {
		t.Fatal(err)
	}
	d.db.syncDir = func(...string) error { return syscall.EIO }
	s := &Store{disk: d, reserve: newReserve(d.db, 0), cfg: Config{Logger: discard}}
	for name, err := range map[string]error{
		"tidy, whose error stops the member": s.reclaimSpace(),
		"Set":                                d.db.Set([]byte("LastVoteCand"), []byte("m2")),
		"SetUint64":                          d.db.SetUint64(keyCurrentTerm, 8),
		"StoreLogs":                          d.db.StoreLogs(entries(41, 41, 1)),
		"DeleteRange":                        d.db.DeleteRange(40, 40),
	} {
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: got %v, want the error of the sync", name, err)
		}
	}
	if err := d.db.GetLog(40, new(raft.Log)); err != nil { // Raft panics if it cannot read a committed entry
		t.Error(err)
	}
}
