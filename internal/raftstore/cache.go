package raftstore

import (
	"sync"

	"github.com/hashicorp/raft"
)

// cacheBytes is how much of the log is kept in memory.
const cacheBytes = 512 << 10

// logCache keeps the newest entries in memory, because they are read right after they were written: to send them to
// the followers, and to apply them. It holds up to cacheBytes, or a single entry that is larger.
type logCache struct {
	raft.LogStore
	mu    sync.RWMutex
	logs  []*raft.Log // with consecutive indexes
	bytes int
}

// GetLog implements raft.LogStore.
func (c *logCache) GetLog(index uint64, into *raft.Log) error {
	if l := c.cached(index); l != nil {
		*into = *l
		return nil
	}
	return c.LogStore.GetLog(index, into)
}

func (c *logCache) cached(index uint64) *raft.Log {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.logs) == 0 || index < c.logs[0].Index || index > c.logs[len(c.logs)-1].Index {
		return nil
	}
	return c.logs[index-c.logs[0].Index]
}

// StoreLog implements raft.LogStore.
func (c *logCache) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (c *logCache) StoreLogs(logs []*raft.Log) error {
	if err := c.LogStore.StoreLogs(logs); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range logs {
		if n := len(c.logs); n > 0 && l.Index != c.logs[n-1].Index+1 {
			c.clear()
		}
		entry := *l // a copy: l points into a larger structure of Raft, which it would keep in memory
		c.logs = append(c.logs, &entry)
		c.bytes += len(l.Data)
	}
	for c.bytes > cacheBytes && len(c.logs) > 1 {
		c.bytes -= len(c.logs[0].Data)
		c.logs[0] = nil
		c.logs = c.logs[1:]
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (c *logCache) DeleteRange(from, to uint64) error {
	c.mu.Lock()
	if n := len(c.logs); n > 0 && from <= c.logs[n-1].Index && to >= c.logs[0].Index {
		c.clear()
	}
	c.mu.Unlock()
	return c.LogStore.DeleteRange(from, to)
}

func (c *logCache) clear() { c.logs, c.bytes = nil, 0 }
