package storage

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage/compare"
	"incusd/internal/host/storage/link"
)

// A Scrub compares what the other end of a chain has of a volume with the originals: the latest checkpoint, and the snapshots.
// It changes nothing, so rounds may continue meanwhile. Deleting what it reads cancels it with api.Conflict.
type Scrub struct {
	Source Source
	// Verify receives the result, and passes it on to a later round.
	Verify *Verification
	// Committed says that the other end should have a checkpoint, and the snapshots with the IDs in Snapshots.
	Committed bool
	Snapshots []string
	// Slow leaves at least half of the time of both disks to others.
	Slow     bool
	Progress func(string)
	// OnDifference, if set, is called after each state that differs. Its error ends the scrub.
	OnDifference func() error
}

// Scrub is the source's end of a scrub; the other end calls Receive with Incoming.ReadOnly. It closes conn. A difference is no error;
// see Verification.Difference.
//
// complete is false if the pool keeps no checkpoints of what it sends. The scrub has then compared only the files that have not
// changed since the last round, without a verdict. A round with the same Verification reads the rest.
func (m *Manager) Scrub(ctx context.Context, conn io.ReadWriteCloser, scrub Scrub) (complete bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer m.background.begin(scrub.Source.Pool.Name, cancel)()
	out := Outgoing{Sources: []Source{scrub.Source}, Checkpoint: true, Verify: scrub.Verify}
	s := &sender{Manager: m, Outgoing: out, slow: scrub.Slow, preempt: cancel, onDifference: scrub.OnDifference}
	err = link.Run(ctx, conn, func(ctx context.Context, conn *link.Conn) error {
		s.meter = meter{conn: conn, report: scrub.Progress, begun: time.Now()}
		if err := validateEnd(scrub.Source.Volume, scrub.Source.Chain, true); err != nil {
			return err
		}
		return m.usePool(ctx, scrub.Source.Pool, func(driver) error {
			complete, err = s.scrub(ctx, scrub)
			return err
		})
	})
	return complete, err
}

func (s *sender) scrub(ctx context.Context, scrub Scrub) (complete bool, err error) {
	if err := s.negotiate(ctx); err != nil {
		return false, err
	}
	o := s.sources[0]
	if o.verified == nil {
		return false, link.ErrProtocol
	}
	if err := s.recordMissing(o, scrub); err != nil {
		return false, err
	}
	if len(o.Checkpoints) > 0 {
		if complete, err = s.scrubCheckpoint(ctx, o, stateRef{Checkpoint: o.Checkpoints[len(o.Checkpoints)-1]}); err != nil {
			return false, err
		}
	}
	for _, snapshot := range slices.Backward(o.Snapshots) { // the oldest is the most likely to expire meanwhile
		if !o.has(snapshot.ID) {
			continue
		}
		s.name = o.Name + "/" + snapshot.Name
		v := o.Volume.Snapshot(snapshot.ID)
		if _, err := s.scrubSnapshot(ctx, o, v, stateRef{Snapshot: snapshot.ID}); err != nil {
			return false, err
		}
	}
	_, err = s.call(request{Op: opDone})
	return complete && len(o.Wanted) == 0, err
}

// recordMissing records the states that the other end has lost. The next round sends them again.
func (s *sender) recordMissing(o *outgoing, scrub Scrub) error {
	var missing []string
	if scrub.Committed && len(o.Checkpoints) == 0 {
		missing = append(missing, o.Name)
	}
	expected := collect.Set(scrub.Snapshots)
	for _, snapshot := range o.Snapshots {
		if _, wanted := slices.BinarySearch(o.Wanted, snapshot.ID); wanted && expected[snapshot.ID] {
			missing = append(missing, o.Name+"/"+snapshot.Name)
		}
	}
	for _, name := range missing {
		s.Verify.record(api.Errorf(api.CopyDiffers, "The copy of %s is missing", name))
	}
	if len(missing) == 0 || s.onDifference == nil {
		return nil
	}
	return s.onDifference()
}

// scrubCheckpoint compares a checkpoint with this pool's own or, if that has none, with the volume.
func (s *sender) scrubCheckpoint(ctx context.Context, o *outgoing, state stateRef) (complete bool, err error) {
	s.name = o.Name
	if _, atomic := o.driver.(Snapshotter); atomic {
		return s.scrubSnapshot(ctx, o, o.localVolume(state), state)
	}
	o.verified.scrubbed = &compare.Known{AnyCopy: true}
	_, err = s.compare(ctx, o, o.Volume, state, compare.Options{Live: true})
	return false, err
}

// scrubSnapshot compares a snapshot with a state, and reports whether this pool has the snapshot.
func (s *sender) scrubSnapshot(ctx context.Context, o *outgoing, v Volume, state stateRef) (found bool, err error) {
	unpin, found, err := s.hold(ctx, o, v)
	unpin()
	if err != nil || !found {
		return false, err
	}
	if err := s.verify(ctx, o, v, state); !errors.Is(err, api.CopyDiffers) {
		return true, err
	}
	if s.onDifference == nil {
		return true, nil
	}
	return true, s.onDifference()
}
