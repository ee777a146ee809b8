package raftstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"incusd/internal/base/durable"
)

// fileLog is the file with Raft's log, term and vote. Unlike the library's own store it can be made smaller while it
// is in use. Reads and writes wait during that time.
type fileLog struct {
	mu   sync.RWMutex
	path string
	db   *raftboltdb.BoltStore
	// readLock is set if the log is only read.
	readLock *readLock
	// syncDir is durable.Sync, except in tests.
	syncDir func(paths ...string) error
	// unusable, once set, is returned by every write.
	unusable error
}

func openFileLog(path string, options *bbolt.Options) (*fileLog, error) {
	db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
	if err != nil {
		return nil, logError(path, err)
	}
	return &fileLog{path: path, db: db, syncDir: durable.Sync}, nil
}

// writeOptions returns the options for a log that is written to. A commit costs half when bbolt does not keep its list of
// free pages on the disk.
func writeOptions() *bbolt.Options {
	return &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, Timeout: lockTime}
}

// shrink replaces the file by a smaller copy if it has at least minSize bytes and at least half of it is free. It
// blocks until that is done, and so do all reads and writes, for as long as it takes to copy what is in use. After
// errUnusable the log cannot be used any more; any other error has changed nothing.
func (l *fileLog) shrink(minSize int64) error {
	info, err := os.Stat(l.path)
	if err != nil || info.Size() < minSize || int64(l.free()) < info.Size()/2 {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.db.Close(); err != nil {
		return errors.Join(errUnusable, err)
	}
	failed := shrinkLog(l.path)
	db, err := raftboltdb.New(raftboltdb.Options{Path: l.path, BoltOptions: writeOptions()})
	if err != nil {
		return errors.Join(errUnusable, logError(l.path, err))
	}
	l.db = db
	debug.FreeOSMemory() // the deleted entries need no memory any more, either
	if failed != nil {
		return failed
	}
	if err := l.syncDir(filepath.Dir(l.path)); err != nil {
		// A power cut could bring back the old file, without the entries and votes written from now on.
		l.unusable = fmt.Errorf("%w: %w", errUnusable, diskError("sync the directory of the log", err))
	}
	return l.unusable
}

// errUnusable means that the log must not be written any more, so that the member has to stop.
var errUnusable = errors.New("the log is unusable")

// free returns how many bytes of the file are free for later entries.
func (l *fileLog) free() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.Stats().FreeAlloc
}

// Close waits for reads and writes in progress, and closes the log.
func (l *fileLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.readLock.release()
	return l.db.Close()
}

// write calls f, which modifies l.db, unless the log is unusable.
func (l *fileLog) write(f func() error) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.unusable != nil {
		return l.unusable
	}
	return f()
}

// The methods below implement raft.LogStore and raft.StableStore.

func (l *fileLog) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.FirstIndex()
}

func (l *fileLog) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.LastIndex()
}

func (l *fileLog) GetLog(index uint64, into *raft.Log) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.GetLog(index, into)
}

func (l *fileLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l *fileLog) StoreLogs(logs []*raft.Log) error {
	return l.write(func() error { return l.db.StoreLogs(logs) })
}

func (l *fileLog) DeleteRange(from, to uint64) error {
	return l.write(func() error { return l.db.DeleteRange(from, to) })
}

func (l *fileLog) Get(key []byte) ([]byte, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.Get(key)
}

func (l *fileLog) Set(key, value []byte) error {
	return l.write(func() error { return l.db.Set(key, value) })
}

func (l *fileLog) GetUint64(key []byte) (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.db.GetUint64(key)
}

func (l *fileLog) SetUint64(key []byte, value uint64) error {
	return l.write(func() error { return l.db.SetUint64(key, value) })
}
