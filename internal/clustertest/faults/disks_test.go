package faults_test

import (
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/clustertest"
)

// slowDisk takes a pause for each write of a log.
type slowDisk struct{ pause atomic.Int64 }

func (d *slowDisk) take(pause time.Duration) { d.pause.Store(int64(pause)) }

type slowLog struct {
	raft.LogStore
	disk *slowDisk
}

func (l *slowLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *slowLog) StoreLogs(e []*raft.Log) error {
	time.Sleep(time.Duration(l.disk.pause.Load()))
	return l.LogStore.StoreLogs(e)
}

// A noSpaceLog refuses all entries while full is set.
type noSpaceLog struct {
	raft.LogStore
	full *atomic.Bool
}

func (l noSpaceLog) StoreLogs(entries []*raft.Log) error {
	if l.full.Load() {
		return syscall.ENOSPC
	}
	return l.LogStore.StoreLogs(entries)
}

// fullDisk is a log that can be written until it is full.
type fullDisk struct {
	raft.LogStore
	full *atomic.Bool
}

func (d fullDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d fullDisk) StoreLogs(logs []*raft.Log) error {
	if d.full.Load() {
		return syscall.ENOSPC
	}
	return d.LogStore.StoreLogs(logs)
}

// disks gives a server a full disk for the nth replica that it opens, when full is set.
func disks(nth int64, full *atomic.Bool) func(*clustertest.Server) {
	var opened atomic.Int64
	return clustertest.OnDisk(func(log raft.LogStore) raft.LogStore {
		if opened.Add(1) != nth {
			return log
		}
		return fullDisk{log, full}
	})
}
