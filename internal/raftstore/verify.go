package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"incusd/api"
)

// The files of a local database are checked before anything is written to them. bbolt would take an empty file for a new
// one, and Raft would take an empty log for that of a server that has never voted.

// bucketsOfLog are the buckets of raft-boltdb.
var bucketsOfLog = [][]byte{[]byte("logs"), bucketConf}

var bucketConf = []byte("conf")

// damaged returns the error for a damaged local database. The hint of its reason says how the server becomes a member again.
func damaged(format string, args ...any) error {
	return api.Errorf(api.StoreDamaged, "The replicated store is damaged: "+format, args...)
}

// logError returns the error for a log that could not be opened: it is damaged, another process uses it, or the
// system reports an error.
func logError(path string, err error) error {
	var refusal *api.Error
	switch {
	case errors.As(err, &refusal):
		return refusal
	case errors.Is(err, bolterrors.ErrTimeout):
		return api.Errorf(api.Conflict, "%s is in use by another process", path).
			WithHint("stop the other incusd that uses this INCUS_DIR")
	case errors.As(err, new(syscall.Errno)):
		return diskError("open the log", err)
	default:
		return damaged("%s: %v", path, err)
	}
}

// verifyDatabase checks a local database that must be there, and changes nothing. It fails with api.StoreDamaged or
// api.StoreTooNew, or with what is wrong with the host.
func verifyDatabase(cfg *Config) error {
	d, err := openForReading(cfg.Dir, newRaftLog(cfg.Logger))
	if err != nil {
		return err
	}
	defer d.close()
	meta, rc, err := d.snapshots.newest()
	if err != nil {
		return err
	}
	if rc != nil {
		rc.Close()
	}
	return d.verifyContents(meta)
}

// openForReading opens a local database that must be there, and will not be changed.
func openForReading(dir string, logger hclog.Logger) (*disk, error) {
	if err := verifyFile(logFile(dir)); err != nil {
		return nil, err
	}
	options, lock := readOptions()
	db, err := openFileLog(logFile(dir), options)
	if err != nil {
		return nil, err
	}
	db.readLock = lock
	d := &disk{dir: dir, db: db}
	if d.journal, err = d.readJournal(); err != nil {
		return nil, errors.Join(err, d.close())
	}
	if d.snapshots, err = openSnapshots(dir, logger); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// verifyFile checks the log file of a local database that has been in use.
func verifyFile(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return damaged("%s is missing (if it is on a separate disk, check that the disk is mounted)", path)
	case err != nil:
		return diskError("open the log", err)
	case info.Size() == 0:
		return damaged("%s is empty", path)
	}
	return verifyLog(path, func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return fmt.Errorf("it is truncated: %d bytes of %d", info.Size(), tx.Size())
		}
		for _, name := range bucketsOfLog {
			if tx.Bucket(name) == nil {
				return fmt.Errorf("it holds no database: the bucket %q is missing", name)
			}
		}
		conf := tx.Bucket(bucketConf)
		if err := checkFormat(path, conf.Get(keyFormat)); err != nil {
			return err
		}
		if len(conf.Get(keyCurrentTerm)) != 8 {
			return errors.New("it has no term: this member's votes are lost")
		}
		return nil
	})
}

// verifyIncomplete checks the log file of a local database that is being created, if there is one already.
func verifyIncomplete(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil
	}
	return verifyLog(path, func(*bbolt.Tx) error { return nil })
}

// verifyLog reads the whole file once before it is opened for work, after check has looked at it. bbolt is told not
// to keep its list of free pages, which halves the cost of a commit. So it searches for free pages in a goroutine of
// its own, where a damaged page would end the process.
func verifyLog(path string, check func(tx *bbolt.Tx) error) error {
	err := catchCorruption(func() error {
		options, lock := readOptions()
		db, err := bbolt.Open(path, 0o600, options)
		if err != nil {
			return err
		}
		defer db.Close()
		defer lock.release()
		return db.View(func(tx *bbolt.Tx) error {
			if err := check(tx); err != nil {
				return err
			}
			return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
				return b.ForEach(func(_, _ []byte) error { return nil })
			})
		})
	})
	if err != nil {
		return logError(path, err)
	}
	return nil
}

// catchCorruption runs f, and turns a panic into an error. On a damaged file bbolt panics, or follows a wild pointer into its
// mapping of the file.
func catchCorruption(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	return f()
}

// checkFormat checks the format of a local database's directory, as stored in the log file.
func checkFormat(path string, stored []byte) error {
	if len(stored) != 8 {
		return damaged("%s has no readable format", path)
	}
	if got := binary.BigEndian.Uint64(stored); got > formatJournal {
		return api.FormatTooNew("The store "+path, got)
	}
	return nil
}

// verifyContents compares the log with the newest snapshot; meta is nil if there is none. Raft writes a new term
// before anything else of that term. So a term lower than that of the entries means that the log was begun anew in an
// empty file.
func (d *disk) verifyContents(meta *raft.SnapshotMeta) error {
	if meta == nil {
		meta = &raft.SnapshotMeta{}
	}
	last, err := d.verifyExtent(meta.Index)
	if err != nil {
		return err
	}
	if last == 0 && meta.Index == 0 {
		return damaged("%s has no entries, and %s no snapshot", logFile(d.dir), d.snapshots.dir)
	}
	term, err := d.db.GetUint64(keyCurrentTerm)
	if err != nil {
		return damaged("%s: read the term: %v", logFile(d.dir), err)
	}
	newest := raft.Log{}
	if last > 0 {
		if err := d.readEntry(last, &newest); err != nil {
			return damaged("entry %d in %s: %v", last, logFile(d.dir), err)
		}
	}
	if seen := max(meta.Term, newest.Term); term < seen {
		return damaged("%s has lost votes of this member: its term is %d, but it holds data of term %d", logFile(d.dir), term, seen)
	}
	return nil
}

// verifyExtent fails if entries are missing between the snapshot, which has everything up to compacted, and the log.
// It returns the index of the log's last entry, 0 if there is none.
func (d *disk) verifyExtent(compacted uint64) (last uint64, err error) {
	first, last, err := d.logBounds()
	if err != nil {
		return 0, logError(logFile(d.dir), err)
	}
	if last > 0 && first > compacted+1 {
		return 0, damaged("entries %d to %d are missing in %s", compacted+1, first-1, d.dir)
	}
	if from, to := d.journalGap(); from <= to && to > compacted {
		return 0, damaged("entries %d to %d are missing in %s, and %s has later ones: it was replaced by an older copy",
			from, to, logFile(d.dir), journalFile(d.dir))
	}
	return last, nil
}
