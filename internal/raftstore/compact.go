package raftstore

import (
	"errors"
	"sync/atomic"

	"incusd/internal/base/wait"

	"github.com/hashicorp/raft"
)

// The length of the log depends on the size of the state, not on how often the state was changed. When the log has
// grown by as many bytes as the last snapshot has, a new snapshot is written. Older entries are then deleted; only
// the newest stay, up to the size of a snapshot. This has three advantages. A start applies no more bytes than it
// restores. A member that was sent a snapshot still finds the entries that came meanwhile in the log. And writing
// snapshots costs no more than writing the log.

const (
	// minLogBytes is how much of the log is kept when the state is smaller than that.
	minLogBytes = 4 << 20
	// rawTail is how many entries Raft always leaves in the log. There are never as many uncommitted ones, so
	// compaction never reaches the end of the log; see mayDelete.
	rawTail = 4
	// tooLong decides when a log file is replaced by a smaller one: when it has tooLong times the bytes of log that
	// are kept beside a snapshot. Just before a snapshot it normally has twice those bytes, and some free space.
	tooLong = 16
)

// A backlog counts what was applied since the last snapshot.
type backlog struct {
	commands, bytes atomic.Uint64
	full            chan struct{} // receives a value when it is time for the next snapshot
}

// add counts an applied entry.
func (b *backlog) add(commands, bytes int, maxCommands, maxBytes uint64) {
	n, size := b.commands.Add(uint64(commands)), b.bytes.Add(uint64(bytes))
	if n >= maxCommands || size >= maxBytes {
		b.signal()
	}
}

// signal requests a snapshot.
func (b *backlog) signal() {
	wait.Notify(b.full)
}

// compact takes a snapshot when enough was applied since the last one. Raft itself would count entries, but one entry
// may hold hundreds of commands. compact also takes a snapshot when an upgrade is finished: data that only the former
// version needed leave the disk then.
func (s *Store) compact() {
	version := s.fsm.restored
	for {
		view := s.fsm.state.View()
		if now := view.CommandVersion(); version == 0 || version == now {
			version = now
			select {
			case <-s.fsm.backlog.full:
			case <-view.WatchMembers():
				continue
			case <-s.closed:
				return
			}
		}
		version = s.fsm.state.View().CommandVersion()
		s.fsm.backlog.commands.Store(0)
		s.fsm.backlog.bytes.Store(0)
		// Raft refuses a snapshot while its configuration is being changed. The next attempt comes when the backlog
		// is full again.
		if err := s.await(s.ctx, s.raft.Snapshot()); err != nil {
			s.cfg.Logger.Debug("no snapshot this time", "err", err)
			continue
		}
		if err := s.reclaimSpace(); err != nil {
			s.fail(err)
			return
		}
	}
}

// reclaimSpace removes what the files have too much of: older snapshots that the log does not continue any more, and the free
// space of a log file that was far longer once. It fails if the log cannot be used afterwards.
func (s *Store) reclaimSpace() error {
	first, err := s.disk.db.FirstIndex()
	if err == nil {
		err = s.disk.snapshots.dropBefore(first)
	}
	var shrunk error
	if !s.reserve.full() { // the copy would need space, and have no reserve
		shrunk = s.disk.db.shrink(int64(tooLong * s.disk.snapshots.newestExtent().room()))
	}
	if errors.Is(shrunk, errUnusable) {
		return shrunk
	}
	if err := errors.Join(err, shrunk); err != nil {
		s.cfg.Logger.Warn("cannot compact the files of the replicated store", "err", err)
	}
	return nil
}

// trailingLog decides how much of the log stays behind a snapshot. Members that are a little behind can then catch up
// from the log. Raft itself would count entries, not bytes.
type trailingLog struct {
	raft.LogStore
	entries   uint64 // how many stay at most
	snapshots *snapshots
	// short, if not nil, is set while the log is short of space. No entries stay then.
	short *atomic.Bool
}

// DeleteRange implements raft.LogStore.
func (t *trailingLog) DeleteRange(from, to uint64) error {
	last, err := t.LastIndex()
	if err != nil {
		return err
	}
	if to < last { // otherwise a leader overwrites the end of the log, and all of the range must go
		to = min(to, last-t.trailing(last))
	}
	if to < from {
		return nil
	}
	return t.LogStore.DeleteRange(from, to)
}

// trailing returns how many of the newest entries may stay.
func (t *trailingLog) trailing(last uint64) uint64 {
	newest := t.snapshots.newestExtent()
	if newest.index > last {
		return 0 // the snapshot came from a leader and is newer than the log, whose end may never have been committed
	}
	if t.short != nil && t.short.Load() {
		return 0
	}
	size := uint64(0)
	for n := range min(t.entries, last) {
		var l raft.Log
		if err := t.GetLog(last-n, &l); err != nil {
			return n // the log begins here
		}
		size += uint64(len(l.Data))
		if size > newest.room() {
			return n
		}
	}
	return min(t.entries, last)
}
