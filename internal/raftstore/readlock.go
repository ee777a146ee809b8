package raftstore

import (
	"os"
	"syscall"

	"go.etcd.io/bbolt"
)

// A readLock is the lock of a log that is open for reading. bbolt releases such a lock only by closing its descriptor. A child
// process that is forked meanwhile has a copy of the descriptor until its exec, and would keep a writer out.
type readLock struct{ file *os.File }

// readOptions returns the options for a log that is only read, and the lock to release before it is closed.
func readOptions() (*bbolt.Options, *readLock) {
	lock := new(readLock)
	open := func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		lock.file, err = os.OpenFile(name, flag, mode)
		return lock.file, err
	}
	return &bbolt.Options{ReadOnly: true, Timeout: lockTime, OpenFile: open}, lock
}

// release unlocks the file. A nil lock does nothing.
func (l *readLock) release() {
	if l != nil {
		_ = syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN) // after a failure, closing the last descriptor releases it
	}
}
