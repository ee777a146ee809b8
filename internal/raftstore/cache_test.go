package raftstore

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// entries returns the entries from one index to another, each with size bytes.
func entries(from, to uint64, size int) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: make([]byte, size)})
	}
	return logs
}

// countedLog counts the entries that are read from it.
type countedLog struct {
	raft.LogStore
	read int
}

func (c *countedLog) GetLog(index uint64, into *raft.Log) error {
	c.read++
	return c.LogStore.GetLog(index, into)
}

func newTestLog(t *testing.T, logs []*raft.Log) *countedLog {
	t.Helper()
	store := &countedLog{LogStore: raft.NewInmemStore()}
	if err := store.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	return store
}

func TestCacheHasTheNewestEntriesAndBoundedBytes(t *testing.T) {
	store := newTestLog(t, nil)
	cache := &logCache{LogStore: store}
	read := func(index uint64) (cached bool) {
		t.Helper()
		before := store.read
		var l raft.Log
		if err := cache.GetLog(index, &l); err != nil || l.Index != index {
			t.Fatalf("entry %d: %d, %v", index, l.Index, err)
		}
		return store.read == before
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const size = cacheBytes / 10
	must(cache.StoreLogs(entries(1, 30, size)))
	if cache.bytes > cacheBytes || read(20) || !read(21) || !read(30) {
		t.Errorf("%d bytes in %d entries", cache.bytes, len(cache.logs))
	}
	must(cache.StoreLogs(entries(31, 31, 2*cacheBytes)))
	if !read(31) || read(30) {
		t.Error("the newest entry is kept alone when it is larger than all others may be together")
	}
	must(cache.StoreLogs(entries(32, 40, 10)))
	must(cache.DeleteRange(35, 40))
	must(cache.StoreLogs(entries(35, 36, 11)))
	var l raft.Log
	if must(cache.GetLog(35, &l)); len(l.Data) != 11 {
		t.Error("an entry that was truncated is still there")
	}
	if err := cache.GetLog(37, &l); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("an entry that was truncated: %v", err)
	}
	must(cache.StoreLogs(entries(100, 101, 10))) // after a leader's snapshot
	if !read(100) || !read(101) || read(36) {
		t.Error("the cache does not follow a gap")
	}
}
