package storage

import (
	"context"
	"sync"
	"time"

	"incusd/internal/durable"
	"incusd/internal/host/storage/delta"
)

// planCapture decides whether a source is sent from a snapshot or read in place.
func (s *sender) planCapture(ctx context.Context, o *outgoing) error {
	if o.Volume.Kind == KindSnapshot {
		return nil
	}
	unlock := s.volumes.Lock(volumeLockKey(o.Pool, o.Volume))
	defer unlock()
	if err := requireVolume(ctx, o.driver, o.Pool, o.Volume); err != nil {
		return err
	}
	_, atomic := o.driver.(Snapshotter)
	o.inPlace = !atomic
	lvm, isLVM := o.driver.(*lvmDriver)
	if !isLVM || s.Freeze == nil { // a thin snapshot serves only to shorten the freeze
		return nil
	}
	possible, err := lvm.canSendFromSnapshot(ctx, o.Pool, o.Volume)
	o.inPlace = !possible
	return err
}

// capture fixes the state of all sources under one freeze.
func (s *sender) capture(ctx context.Context) error {
	if err := s.each(s.chooseAsOf)(ctx); err != nil {
		return err
	}
	thaw := func() {}
	if s.Freeze != nil {
		if err := s.each(s.flushSource)(ctx); err != nil {
			return err
		}
		resume, err := s.Freeze(ctx)
		if err != nil {
			return err
		}
		thaw = sync.OnceFunc(resume)
	}
	defer s.release()
	limit := &freezeLimit{thaw: thaw}
	defer limit.stop()
	var live []*capture // of the sources that need a snapshot
	for _, o := range s.sources {
		s.name = o.Name
		switch {
		case o.inPlace:
			if err := s.lastPass(ctx, o, limit); err != nil {
				return err
			}
		case o.Volume.Kind == KindSnapshot:
			o.captured = &o.Volume
		default:
			o.captured = new(s.nameCapture(ctx, o))
			live = append(live, &capture{driver: o.driver, pool: o.Pool, from: o.Volume, to: o.captured.staging()})
		}
	}
	if err := s.takeSnapshots(ctx, live, limit.stop); err != nil {
		return err
	}
	return limit.err()
}

// lastPass captures a volume that is read in place.
func (s *sender) lastPass(ctx context.Context, o *outgoing, limit *freezeLimit) (err error) {
	if s.spools() {
		o.verifyPass, err = s.recordVerification(ctx, o, func() error { return s.spoolLastPass(ctx, o, limit) })
		return err
	}
	verify := s.planInPlaceVerification(o)
	if err := s.patch(ctx, o, o.Volume, time.Now(), s.Checkpoint); err != nil {
		return err
	}
	return verify(ctx)
}

// chooseAsOf sets the delta.Options.AsOf of a snapshot that is about to be taken, if the next round can rely on its change times.
func (s *sender) chooseAsOf(ctx context.Context, o *outgoing) error {
	if !s.Checkpoint || o.inPlace || o.Block || o.Volume.Kind == KindSnapshot {
		return nil
	}
	switch o.driver.(type) {
	case *lvmDriver: // a thin snapshot freezes the file system, which waits for writes
		o.asOf = time.Now()
	case *btrfsDriver: // a snapshot can have a part of a write
		if o.Native != o.Pool.Driver { // streams need no change times
			o.asOf = time.Now()
			return s.read(ctx, o, o.Volume, func(dir string) error { return delta.AwaitWrites(ctx, dir) })
		}
	case *zfsDriver: // data from a mapping reach ZFS later than their change time
	}
	return nil
}

// flushSource writes out the dirty data of a source, for which its snapshot would otherwise wait during the freeze. A single
// volume with atomic snapshots is rarely frozen, and flushing it would also wait for the other volumes of a btrfs pool.
func (s *sender) flushSource(ctx context.Context, o *outgoing) error {
	_, atomic := o.driver.(Snapshotter)
	if atomic && len(s.sources) == 1 || o.inPlace || o.Block {
		return nil
	}
	return s.read(ctx, o, o.Volume, durable.SyncFS)
}

// nameCapture returns the volume that will hold the captured state of a source. In a chain on an atomic pool that is a
// checkpoint even in the last round, whose caller then need not wait for its deletion.
func (s *sender) nameCapture(ctx context.Context, o *outgoing) Volume {
	if _, atomic := o.driver.(Snapshotter); atomic && o.Chain != "" {
		id := s.next.id(o.Chain)
		s.temporary.Store(id, nil) // no sweep takes it for the remains of a crash
		s.cleanups = append(s.cleanups, func() { s.temporary.Delete(id) })
		return o.Volume.Snapshot(id)
	}
	temporary, discard := s.newDeferredTemporary(ctx, o.driver, o.Pool, o.Volume, s.Defer)
	s.cleanups = append(s.cleanups, discard)
	return temporary
}
