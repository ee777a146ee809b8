package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
)

// A local database survives a full disk on blocks that are already allocated to its files, since a container that keeps writing
// takes every block that is freed:
//   - raft.db has a reserve beyond its last page. While the reserve cannot be replenished, admission.go keeps it for the
//     commands that free space, and the log is compacted early so that its pages are reused.
//   - That needs snapshots, which spare.go writes into preallocated files.
//   - A write that fails nevertheless releases ballast, and then waits for space; see Store.persist.

const (
	// spaceInterval is how often the free space is checked, and a write that found none is repeated.
	spaceInterval = time.Second
	// reserveShare limits the reserve to a fraction of a small file system.
	reserveShare = 32
)

// A reserve is the space that is allocated to raft.db and not in use.
type reserve struct {
	log  *fileLog
	size int64 // in bytes; 0 if there is no reserve
	// pending is the estimated size in bytes of the admitted commands that are not answered yet.
	pending atomic.Int64
	// waiting counts the writes that have failed and wait for space.
	waiting atomic.Int32
	// exhausted is set while the file system has next to no free blocks, or no free inodes.
	exhausted atomic.Bool
	// short is set while the reserve cannot be replenished.
	short atomic.Bool

	mu sync.Mutex
	// shared is set if the file system cannot preallocate. The free space, which other writers share, then stands in for
	// the reserve.
	shared bool
	// tail is the number of allocated bytes beyond the last page, as of the last call of replenish.
	tail int64
}

func newReserve(log *fileLog, size int64) *reserve {
	space, err := durable.SpaceOf(log.path)
	if err != nil || space.Total == 0 {
		return &reserve{log: log}
	}
	return &reserve{log: log, size: min(size, space.Total/reserveShare), shared: space.CopyOnWrite}
}

// full reports whether the disk is full, whether or not writes still succeed.
func (r *reserve) full() bool { return r.exhausted.Load() || r.short.Load() || r.waiting.Load() > 0 }

// covers reports whether n bytes can be written without using the reserve. It allocates them if necessary.
func (r *reserve) covers(n int64) bool {
	r.mu.Lock()
	enough := r.tail >= r.size+n
	r.mu.Unlock()
	return r.size == 0 || enough || r.replenish(n) >= r.size+n
}

// room returns how many bytes can be written at most: the rest of the reserve, and the pages of deleted entries.
func (r *reserve) room() int64 {
	free := int64(r.log.free())
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shared {
		return r.size // unknown; the ballast has to do
	}
	return r.tail + free
}

// replenish tries to allocate the reserve and extra bytes. It returns the allocated bytes beyond the last page.
func (r *reserve) replenish(extra int64) int64 {
	if r.size == 0 {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.shared {
		err := r.allocate(extra)
		r.shared = errors.Is(err, errors.ErrUnsupported)
	}
	if r.shared {
		if space, err := durable.SpaceOf(r.log.path); err == nil {
			r.tail = space.Free
		}
	}
	r.short.Store(r.tail < r.size)
	return r.tail
}

// allocate updates tail. It allocates in steps of a quarter of the reserve, so that few writes pay for an allocation.
func (r *reserve) allocate(extra int64) error {
	used, err := usedBytes(r.log.path)
	if err != nil {
		return err
	}
	step := r.size / 4
	allocated, err := durable.Allocate(r.log.path, ((used+r.size+extra)/step+2)*step)
	r.tail = max(allocated-used, 0)
	return err
}

// usedBytes returns the end of the last page of a bbolt file, which raft-boltdb does not expose. The file's length says
// little, because bbolt doubles it without allocating blocks.
func usedBytes(path string) (int64, error) {
	const pageSizeAt, pageCountAt = 24, 56 // offsets in each of the two meta pages
	// This runs after every write. O_NONBLOCK has no effect on a regular file, but saves the system calls that set and clear it.
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	var meta [pageCountAt + 8]byte
	var pageSize, pages int64
	for page := range int64(2) {
		if _, err := file.ReadAt(meta[:], page*pageSize); err != nil {
			return 0, err
		}
		pageSize = int64(binary.NativeEndian.Uint32(meta[pageSizeAt:]))
		pages = max(pages, int64(binary.NativeEndian.Uint64(meta[pageCountAt:])))
	}
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return min(pages*pageSize, info.Size()), nil // one meta page may be torn
}

// persist calls write, which must be idempotent, until it does not fail for lack of space. Meanwhile the member behaves
// like one whose disk hangs. A local database that is still being opened or joining has nothing to serve, and gets the error.
func (s *Store) persist(write func() error) error {
	s.writing.Add(1)
	defer s.writing.Add(-1)
	err := s.cfg.Ballast.Retry(write)
	if IsDiskFull(err) && s.serving() {
		s.reserve.waiting.Add(1)
		defer s.reserve.waiting.Add(-1)
		s.cfg.Logger.Error("no space left for the Raft log; waiting for space", "dir", s.cfg.Dir, "err", err)
		for IsDiskFull(err) {
			select {
			case <-time.After(spaceInterval):
				err = s.cfg.Ballast.Retry(write)
			case <-s.closed:
				return errStopped
			}
		}
	}
	s.reserve.replenish(0)
	s.compactEarly()
	return err
}

// compactEarly requests a snapshot if the log is using up a reserve that cannot be replenished. Each attempt resets the
// backlog, which limits the rate of attempts.
func (s *Store) compactEarly() {
	r, backlog := s.reserve, &s.fsm.backlog
	if r.short.Load() && r.room() < r.size*3/4 && int64(backlog.bytes.Load()) >= r.size/64 {
		backlog.signal()
	}
}

// watchSpace replenishes all reserves, and hands leadership over while the disk is full.
func (s *Store) watchSpace() {
	if s.reserve.size == 0 {
		return
	}
	for wasFull := false; ; {
		s.checkSpace()
		full := s.reserve.full()
		switch {
		case full && !wasFull:
			s.cfg.Logger.Warn("the disk of the database is full; using the reserve", "dir", s.cfg.Dir)
		case wasFull && !full:
			s.cfg.Logger.Info("the disk of the database has free space again", "dir", s.cfg.Dir)
		}
		wasFull = full
		if full && s.IsLeader() {
			s.yieldLeadership()
		}
		select {
		case <-wait.Coalesced(spaceInterval):
		case <-s.closed:
			return
		}
	}
}

func (s *Store) checkSpace() {
	r := s.reserve
	r.replenish(0)
	// A command adds about its own size to the state at most. Rounding up avoids an allocation at every check.
	state := int64(s.disk.snapshots.newestExtent().bytes + s.fsm.backlog.bytes.Load())
	step := r.size / 4
	err := errors.Join(s.disk.snapshots.spares.allocate(state/step*step+r.size), s.cfg.Ballast.Fill())
	if err != nil && !IsDiskFull(err) && !errors.Is(err, errors.ErrUnsupported) {
		s.cfg.Logger.Debug("cannot reserve disk space", "err", err)
	}
	if space, err := durable.SpaceOf(s.cfg.Dir); err == nil {
		r.exhausted.Store(space.Free < step || space.NoInodes)
	}
}

// yieldLeadership transfers leadership to a voter whose disk is not full, if there is one.
func (s *Store) yieldLeadership() {
	ctx, cancel := context.WithTimeout(s.ctx, 2*s.cfg.Timing.Call)
	defer cancel()
	for _, id := range s.voters() {
		if id == s.cfg.ID || !s.CaughtUp(id) {
			continue
		}
		if h, err := s.HealthOf(ctx, id); err == nil && !h.DiskFull && s.transferIfLeader(ctx, id).Leader != "" {
			s.cfg.Logger.Warn("transferred leadership because the disk is full", "leader", s.NameOf(id))
			return
		}
	}
}
