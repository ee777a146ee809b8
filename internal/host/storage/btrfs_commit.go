package storage

import (
	"os"
	"time"
	"unsafe"
)

const (
	btrfsStartSync = 0x80089418 // BTRFS_IOC_START_SYNC
	btrfsWaitSync  = 0x40089416 // BTRFS_IOC_WAIT_SYNC

	// firstCommitReminder is the delay before the request for a commit is repeated. It doubles each time.
	firstCommitReminder = 20 * time.Millisecond
)

// commitTransaction commits the current transaction of the btrfs that has dir, without flushing the data of files.
func commitTransaction(dir *os.File) error {
	var transaction uint64
	if err := startCommit(dir, &transaction); err != nil {
		return err
	}
	return ioctl(dir, btrfsWaitSync, unsafe.Pointer(&transaction))
}

// startCommit returns when the commit of the current transaction has begun.
//
// The kernel's request only wakes the transaction thread. A thread that is still finishing the previous commit misses that, and
// then sleeps for the commit interval, which is 30 seconds by default. The request is therefore repeated until all have returned.
func startCommit(dir *os.File, transaction *uint64) (err error) {
	returned := make(chan struct{})
	go func() {
		err = ioctl(dir, btrfsStartSync, unsafe.Pointer(transaction))
		returned <- struct{}{}
	}()
	remind := func() {
		_ = ioctl(dir, btrfsStartSync, nil) // only the result of the first request matters
		returned <- struct{}{}
	}
	delay := firstCommitReminder
	for pending := 1; pending > 0; {
		select {
		case <-returned:
			pending--
		case <-time.After(delay):
			pending++
			delay *= 2
			go remind()
		}
	}
	return err
}
