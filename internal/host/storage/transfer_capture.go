package storage

import (
	"cmp"
	"context"
	"time"
)

// planCapture decides whether a source is sent from a snapshot or read in place.
func (s *sender) planCapture(ctx context.Context, o *outgoing) error {
	if o.Volume.Kind == KindSnapshot {
		o.captured = &o.Volume
		return nil
	}
	o.inPlace = s.Freeze == nil && !s.AtomicSnapshots(o.Pool) // a thin snapshot serves only to shorten the freeze
	return s.plan(ctx, &o.capture)
}

// captureAll fixes the state of all sources under one freeze.
func (s *sender) captureAll(ctx context.Context) error {
	defer s.release()
	var all, snapshots []*capture
	for _, o := range s.sources {
		if o.captured != nil {
			continue
		}
		all = append(all, &o.capture)
		if o.inPlace {
			continue
		}
		o.captured = new(s.nameCapture(ctx, o))
		o.to = o.captured.staging()
		snapshots = append(snapshots, &o.capture)
		if s.reliesOnChangeTimes(o) {
			s.awaitWrites(ctx, &o.capture)
		}
	}
	limit := new(freezeLimit)
	lastPass := s.each(func(ctx context.Context, o *outgoing) error { return s.lastPass(ctx, o, limit) })
	err := s.fix(ctx, all, limit.wrap(s.Freeze), func() error { return lastPass(ctx) })
	return s.complete(ctx, snapshots, cmp.Or(err, limit.err()))
}

// reliesOnChangeTimes reports whether the next round may skip the files whose change times are those in this round's snapshot.
func (s *sender) reliesOnChangeTimes(o *outgoing) bool {
	// Streams need no change times. The flush of buffered mappings is not trusted here, because a move, unlike a series of
	// backups, has no later chance to read a file again.
	return s.Checkpoint && o.Native != o.Pool.Driver && !o.driver.Features(o.Pool).BuffersMappings
}

// lastPass captures a volume that is read in place.
func (s *sender) lastPass(ctx context.Context, o *outgoing, limit *freezeLimit) (err error) {
	if !o.inPlace {
		return nil
	}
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
