package storage

import (
	"context"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
)

// errPreempted ends a scrub that was in the way of a deletion.
var errPreempted = api.Errorf(api.Conflict, "The comparison was interrupted by the deletion of a volume or a snapshot").
	WithHint("try again")

// backgroundReads has the volumes and pools that scrubs are reading. A scrub can take hours, and nobody has asked for it. So a
// deletion cancels the scrub, instead of waiting for it or failing.
type backgroundReads struct {
	mu sync.Mutex
	// reads has the volumeLockKey or the pool's name of each read.
	reads map[*backgroundRead]string
}

type backgroundRead struct {
	cancel context.CancelCauseFunc
	ended  chan struct{}
	// superseded says that the volume is a checkpoint which is no longer needed, and that the reader deletes it.
	superseded bool
}

// begin registers a read. end must follow cancel soon.
func (b *backgroundReads) begin(key string, cancel context.CancelCauseFunc) (end func() (superseded bool)) {
	read := &backgroundRead{cancel: cancel, ended: make(chan struct{})}
	b.mu.Lock()
	defer b.mu.Unlock()
	collect.Put(&b.reads, read, key)
	return func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.reads, read)
		close(read.ended)
		return read.superseded
	}
}

// each calls f for each read of a key, and reports whether there is one.
func (b *backgroundReads) each(key string, f func(*backgroundRead)) (found bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for read, k := range b.reads {
		if k == key {
			f(read)
			found = true
		}
	}
	return found
}

func (b *backgroundReads) has(key string) bool { return b.each(key, func(*backgroundRead) {}) }

// supersede leaves the deletion of a checkpoint to its reader, and reports whether it has one.
func (b *backgroundReads) supersede(key string) bool {
	return b.each(key, func(read *backgroundRead) { read.superseded = true })
}

// preempt cancels the reads of a key, and waits until they have ended or ctx has.
func (b *backgroundReads) preempt(ctx context.Context, key string) {
	var ends []chan struct{}
	b.each(key, func(read *backgroundRead) {
		read.cancel(errPreempted)
		ends = append(ends, read.ended)
	})
	for _, ended := range ends {
		select {
		case <-ended:
		case <-ctx.Done():
		}
	}
}

// readInBackground calls read with the directory or block device of a volume. A deletion of the volume calls cancel, which must
// end read.
func (m *Manager) readInBackground(
	ctx context.Context, d driver, p Pool, v Volume, cancel context.CancelCauseFunc, read func(path string) error,
) error {
	key := volumeLockKey(p, v)
	unlock := m.volumes.Lock(key)
	var path string
	err := requireVolume(ctx, d, p, v)
	if err == nil {
		path, err = contentPath(ctx, d, p, v)
	}
	end := m.background.begin(key, cancel)
	unlock()
	if err == nil {
		err = read(path)
	}
	if superseded := end(); !superseded {
		m.unmountIdle(ctx, d, p, v)
		return err
	}
	defer m.volumes.Lock(key)()
	if err := m.deleteVolume(context.WithoutCancel(ctx), d, p, v); err != nil {
		m.cfg.Log.Warn("deleting a checkpoint failed; retrying after the next round", "pool", p.Name, "checkpoint", v.ID, "err", err)
	}
	return err
}
