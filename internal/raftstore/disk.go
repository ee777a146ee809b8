package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"incusd/api"
	"incusd/internal/base/durable"
)

// The formats of a database directory. raft.db holds the number under keyFormat. See api.FormatTooNew for the next one.
const (
	// formatBolt means that raft.db has all entries. Every release reads it, and this build writes no other.
	formatBolt = 1
	// formatJournal means that the newest entries are in a journal, which an older build leaves when it is killed.
	formatJournal = 2
)

var keyFormat = []byte("incus.format")

// lockTime bounds the wait for the lock on the log file.
const lockTime = 2 * time.Second

// disk is one local database's directory: log, stable store and snapshots.
type disk struct {
	dir       string
	db        *fileLog
	snapshots *snapshots
	// journal holds the entries that follow those in db, if a formatJournal local database is opened read-only.
	journal []*raft.Log
}

func logFile(dir string) string { return filepath.Join(dir, "raft.db") }

// openDisk opens the local database's directory. It creates a new local database only if cfg.Create is set. Otherwise
// it checks the whole local database before it changes anything: with an empty log in place of a lost one, this member
// would have forgotten its votes.
func openDisk(cfg *Config) (*disk, error) {
	d := &disk{dir: cfg.Dir}
	if cfg.Create {
		if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
			return nil, diskError("create the directory of the store", err)
		}
		if err := verifyIncomplete(logFile(cfg.Dir)); err != nil {
			return nil, err
		}
	} else if err := verifyDatabase(cfg); err != nil {
		return nil, err
	}
	if err := d.openLog(); err != nil {
		return nil, err
	}
	var err error
	if d.snapshots, err = openSnapshots(cfg.Dir, newRaftLog(cfg.Logger)); err != nil {
		return nil, errors.Join(err, d.close())
	}
	if err := errors.Join(d.snapshots.sweep(), sweepShrunk(logFile(cfg.Dir))); err != nil {
		cfg.Logger.Warn("cannot remove an incomplete file", "err", err)
	}
	// The directory may be new, or the previous process may have renamed the log or a snapshot without syncing it.
	if err := syncDirs(cfg.Dir); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

func (d *disk) openLog() (err error) {
	if d.db, err = openFileLog(logFile(d.dir), writeOptions()); err != nil {
		return err
	}
	if err := d.migrate(); err != nil {
		d.db.Close()
		return err
	}
	return nil
}

// format returns the format of the directory; 0 if the directory is new.
func (d *disk) format() (uint64, error) {
	v, err := d.db.Get(keyFormat)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		if last, err := d.db.LastIndex(); err != nil || last > 0 {
			return 0, damaged("%s has entries but no format", logFile(d.dir))
		}
		return 0, nil
	}
	if err != nil {
		return 0, diskError("read the log", err)
	}
	if err := checkFormat(logFile(d.dir), v); err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(v), nil
}

func (d *disk) close() error { return d.db.Close() }

// IsDiskFull reports whether err says that there is no room for what was to be written.
func IsDiskFull(err error) bool { return durable.IsFull(err) }

// diskError adds to err what was being done. If the disk is full, the result has the reason api.DiskFull.
func diskError(act string, err error) error {
	switch {
	case err == nil:
		return nil
	case IsDiskFull(err):
		return api.Errorf(api.DiskFull, "%s: %v", act, err)
	default:
		return fmt.Errorf("%s: %w", act, err)
	}
}
