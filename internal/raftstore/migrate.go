package raftstore

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

func journalFile(dir string) string { return filepath.Join(dir, "journal") }

// readJournal returns the entries that only the journal has. There are none unless the local database is of formatJournal.
func (d *disk) readJournal() ([]*raft.Log, error) {
	if format, err := d.format(); err != nil || format != formatJournal {
		return nil, err
	}
	stored, err := d.db.LastIndex()
	if err != nil {
		return nil, logError(logFile(d.dir), err)
	}
	path := journalFile(d.dir)
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, damaged("%s is missing; it holds the newest entries", path)
	}
	if err != nil {
		return nil, logError(path, err)
	}
	entries, err := parseJournal(data, stored)
	if err != nil {
		return nil, damaged("%s: %v", path, err)
	}
	return entries, nil
}

// migrate brings a new or formatJournal local database to formatBolt. It stores the journal's entries in raft.db, then changes
// the format, then removes the journal. Each step is durable before the next begins, so the next open completes an
// interrupted migration, and a build that writes the journal can open the local database after any step.
func (d *disk) migrate() error {
	entries, err := d.readJournal()
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		if err := d.db.StoreLogs(entries); err != nil {
			return diskError("migrate the journal", err)
		}
	}
	format, err := d.format()
	if err != nil {
		return err
	}
	if format != formatBolt {
		if err := d.db.SetUint64(keyFormat, formatBolt); err != nil {
			return diskError("write the log", err)
		}
	}
	if err := os.Remove(journalFile(d.dir)); !errors.Is(err, os.ErrNotExist) {
		return diskError("remove the journal", err)
	}
	return nil
}

// The methods below read the log of a local database that may not be migrated yet: raft.db, followed by d.journal.

// logBounds returns the first and the last index of the log, or zeros if it is empty.
func (d *disk) logBounds() (first, last uint64, err error) {
	first, err1 := d.db.FirstIndex()
	last, err2 := d.db.LastIndex()
	if n := len(d.journal); n > 0 {
		if last == 0 {
			first = d.journal[0].Index
		}
		last = d.journal[n-1].Index
	}
	return first, last, errors.Join(err1, err2)
}

// readEntry reads one entry of the log.
func (d *disk) readEntry(index uint64, into *raft.Log) error {
	for _, l := range d.journal {
		if l.Index == index {
			*into = *l
			return nil
		}
	}
	return d.db.GetLog(index, into)
}

// journalGap returns the range of indexes that are missing between raft.db and the journal; from is greater than to if
// there are none. A snapshot may cover them.
func (d *disk) journalGap() (from, to uint64) {
	stored, err := d.db.LastIndex()
	if err != nil || stored == 0 || len(d.journal) == 0 {
		return 1, 0
	}
	return stored + 1, d.journal[0].Index - 1
}
