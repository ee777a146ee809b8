package raftstore

import (
	"errors"
	"os"

	"incusd/internal/base/durable"

	"go.etcd.io/bbolt"
)

// A log file never gets smaller by itself, because bbolt keeps the space of deleted entries for later ones. So a log
// that was long once would occupy the disk for ever, and memory when it is read.

const (
	// shrunkSuffix ends the name of a smaller copy that is being created.
	shrunkSuffix = ".new"
	// shrinkBatch is how many bytes are copied in one transaction.
	shrinkBatch = 4 << 20
)

// shrinkLog replaces the log file by a copy that has only the entries in use. No process may have the file open. The
// copy is complete and on the disk before it gets the file's name, so a crash at any moment leaves either the old
// file or the new one. After an error the log is as it was. The caller must sync the directory.
func shrinkLog(path string) error {
	options, lock := readOptions()
	old, err := bbolt.Open(path, 0o600, options)
	if err != nil {
		return err
	}
	defer old.Close()
	defer lock.release()
	fresh := path + shrunkSuffix
	if err := copyLog(fresh, old); err != nil {
		return errors.Join(err, os.Remove(fresh))
	}
	if err := os.Rename(fresh, path); err != nil {
		return errors.Join(err, os.Remove(fresh))
	}
	return nil
}

// sweepShrunk removes an unfinished copy that a crash has left.
func sweepShrunk(path string) error {
	return durable.IgnoreMissing(os.Remove(path + shrunkSuffix))
}

func copyLog(path string, from *bbolt.DB) error {
	to, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType})
	if err != nil {
		return err
	}
	if err := errors.Join(bbolt.Compact(to, from, shrinkBatch), to.Sync(), to.Close()); err != nil {
		return err
	}
	return verifyFile(path)
}
