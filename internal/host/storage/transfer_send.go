package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage/delta"
	"incusd/internal/host/storage/link"
)

// Send is the sending end of one round; see Receive. It closes conn. If it succeeds, the data are on the receiver's disk.
func (m *Manager) Send(ctx context.Context, conn io.ReadWriteCloser, out Outgoing) (Round, error) {
	if out.Preemptible {
		var preempt context.CancelCauseFunc
		ctx, preempt = context.WithCancelCause(ctx)
		defer preempt(nil)
		for _, source := range out.Sources {
			defer m.rounds.begin(volumeLockKey(source.Pool, source.Volume), func(error) { preempt(ErrPreempted) })()
		}
	}
	s := &sender{Manager: m, Outgoing: out}
	defer s.cleanUp() // after the receiver has been told the result
	err := link.Run(ctx, conn, func(ctx context.Context, conn *link.Conn) error {
		s.meter = meter{conn: conn, report: out.Progress, begun: time.Now()}
		var pools []Pool
		for _, source := range out.Sources {
			if err := validateEnd(source.Volume, source.Chain, out.Checkpoint); err != nil {
				return err
			}
			pools = append(pools, source.Pool)
		}
		return m.usePools(ctx, pools, func() error { return s.run(ctx) })
	})
	s.round.Bytes = s.conn.Bytes()
	return s.round, err
}

type sender struct {
	*Manager
	Outgoing
	meter
	sources  []*outgoing
	latest   uint64     // the highest round number on both ends
	next     checkpoint // of this round
	round    Round
	cleanups []func()
	// These are for a scrub. preempt cancels it.
	onDifference func() error
	slow         bool
	preempt      context.CancelCauseFunc
}

// outgoing is a Source during a round.
type outgoing struct {
	Source
	offer
	capture
	position int
	// base is the latest state that the receiver has, including an uncommitted one.
	base sendBase
	// captured is the state to send, unless the volume is read in place.
	captured *Volume
	// spool has the last pass over a volume that is read in place, until that is sent. verifyPass is called afterwards.
	spool      *spool
	verifyPass func(context.Context) error
	// verified is nil unless the round verifies this source.
	verified *verifiedSource
}

// A sendBase is a state that the receiver has.
type sendBase struct {
	stateRef
	local *Volume  // this pool's snapshot with the same content, if any
	index *os.File // nil if unknown
}

func (b sendBase) reader() io.Reader {
	if b.index == nil {
		return nil
	}
	return io.NewSectionReader(b.index, 0, math.MaxInt64)
}

func (b sendBase) close() {
	if b.index != nil {
		b.index.Close()
	}
}

// setBase closes the index of the previous base.
func (o *outgoing) setBase(b sendBase) {
	o.base.close()
	o.base = b
}

func (s *sender) cleanUp() {
	for _, o := range s.sources {
		o.setBase(sendBase{})
		o.dropSpool()
	}
	for _, f := range s.cleanups {
		f()
	}
}

func (s *sender) call(r request) (answer response, err error) {
	if err = s.conn.Send(r); err == nil {
		err = s.conn.Receive(&answer)
	}
	return answer, err
}

// callWith sends a request that is followed by data.
func (s *sender) callWith(r request, write func(io.Writer) error) error {
	r.Name = s.name
	if err := s.conn.Send(r); err != nil {
		return err
	}
	if err := s.conn.SendData(s.tick, write); err != nil {
		return err
	}
	return s.conn.Receive(new(response))
}

func (s *sender) run(ctx context.Context) error {
	if err := s.negotiate(ctx); err != nil {
		return err
	}
	current, err := s.currentCheckpoint(ctx)
	switch {
	case err != nil:
		return err
	case current != "":
		s.next, s.round.Unchanged = current, true
		s.release()
	default:
		s.nameRound()
		if err := s.sendAll(ctx); err != nil {
			s.discardCheckpoints(context.WithoutCancel(ctx))
			return err
		}
	}
	if s.Checkpoint {
		s.round.Number = s.next.round()
	}
	_, err = s.call(request{Op: opDone, State: s.result()})
	s.flush()
	return err
}

func (s *sender) release() {
	if s.Release != nil {
		s.Release()
	}
}

// result returns the state in which the round ends.
func (s *sender) result() stateRef {
	if s.Checkpoint {
		return stateRef{Checkpoint: s.next}
	}
	return stateRef{}
}

// negotiate reads the hello, and finds the checkpoints of both ends.
func (s *sender) negotiate(ctx context.Context) error {
	var h hello
	if err := s.conn.Receive(&h); err != nil {
		return err
	}
	if h.Version != protocolVersion || h.Checkpoint != s.Checkpoint || len(h.Targets) != len(s.Sources) {
		return link.ErrProtocol
	}
	s.round.Verified = true
	for n, source := range s.Sources {
		o := &outgoing{Source: source, offer: h.Targets[n], position: n}
		o.capture = capture{driver: s.drivers[source.Pool.Driver], pool: source.Pool, from: source.Volume}
		s.sources = append(s.sources, o)
		if !o.Compares {
			return api.Errorf(api.VersionTooOld, "The target server runs a release that cannot verify the copy of %s", o.Name).
				WithHint("upgrade that server, or use incus export and incus import")
		}
		if o.Block != o.Volume.isBlock() {
			return api.Errorf(api.ConfigInvalid, "%s cannot be copied between a block volume and a file system volume", o.Name)
		}
		if slices.ContainsFunc(o.Checkpoints, func(c checkpoint) bool { return o.Chain == "" || !c.valid() }) {
			return link.ErrProtocol
		}
		own, err := s.ownCheckpoints(ctx, o)
		if err != nil {
			return err
		}
		s.chains.retain(s.Retention, o.Pool, o.Chain, own...)
		for _, c := range slices.Concat(own, o.Checkpoints) {
			s.latest = max(s.latest, c.round())
		}
		// Those that both ends have come last, so that the last one is the best base.
		slices.SortStableFunc(o.Checkpoints, func(a, b checkpoint) int {
			return cmp.Compare(min(slices.Index(own, a), 0), min(slices.Index(own, b), 0))
		})
		s.planVerification(o)
	}
	return nil
}

func (s *sender) ownCheckpoints(ctx context.Context, o *outgoing) ([]checkpoint, error) {
	if o.Chain == "" {
		return nil, nil
	}
	indexes, err := s.listIndexes(o.Pool, o.Chain)
	if err != nil {
		return nil, err
	}
	snapshots, err := listCheckpoints(ctx, o.driver, o.Pool, o.Chain)
	return append(snapshots, indexes...), err
}

// discardCheckpoints deletes what a failed round has captured. DeleteCheckpoints deletes whatever remains.
func (s *sender) discardCheckpoints(ctx context.Context) {
	for _, o := range s.sources {
		if o.Chain != "" {
			_ = s.deleteCheckpoints(ctx, o.driver, o.Pool, o.Chain, func(c checkpoint) bool { return c == s.next })
		}
	}
}

// checkpointBase returns the receiver's best checkpoint, or else its seed, or else the empty state.
func (s *sender) checkpointBase(o *outgoing) sendBase {
	if len(o.Checkpoints) == 0 {
		return sendBase{stateRef: stateRef{Seed: o.Seed}}
	}
	c := o.Checkpoints[len(o.Checkpoints)-1]
	local := o.Volume.Snapshot(c.id(o.Chain))
	index, _ := os.Open(s.indexPath(o.Pool, o.Chain, c)) // nil makes the receiver compute it
	return sendBase{stateRef{Checkpoint: c}, &local, index}
}

// currentCheckpoint returns the checkpoint that all sources still equal, if there is one. It takes no snapshot and no freeze:
// a volume that has not changed by the time it is examined had not changed when the first one was.
func (s *sender) currentCheckpoint(ctx context.Context) (current checkpoint, err error) {
	for _, o := range s.sources {
		if !s.Checkpoint || len(o.Wanted) > 0 || len(o.Checkpoints) == 0 || o.verified != nil {
			return "", nil
		}
		o.setBase(s.checkpointBase(o))
		current = cmp.Or(current, o.base.Checkpoint)
		if current != o.base.Checkpoint {
			return "", nil
		}
		unchanged := false
		if streamer, ok := o.driver.(DeltaStreamer); ok {
			unchanged, err = streamer.Unchanged(ctx, o.Pool, o.Volume, *o.base.local)
		} else if o.base.index != nil && !o.Block {
			err = s.read(ctx, o, o.Volume, func(dir string) (err error) {
				unchanged, err = delta.Unchanged(ctx, dir, o.base.reader())
				return err
			})
		}
		if err != nil || !unchanged {
			return "", err
		}
	}
	return current, nil
}

// sendAll captures the sources as early as it can: at once if it can take snapshots of all, and otherwise after all data that can
// be sent without a freeze.
func (s *sender) sendAll(ctx context.Context) error {
	if err := s.each(s.planCapture)(ctx); err != nil {
		return err
	}
	steps := []func(context.Context) error{s.captureAll, s.each(s.sendSnapshots)}
	s.round.InPlace = slices.ContainsFunc(s.sources, func(o *outgoing) bool { return o.inPlace })
	if s.round.InPlace {
		steps = []func(context.Context) error{s.each(s.sendSnapshots), s.precopyAll, s.captureAll, s.each(s.sendSpooled)}
	}
	for _, step := range append(steps, s.each(s.sendCaptured), s.each(s.commitResult)) {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *sender) each(f func(context.Context, *outgoing) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, o := range s.sources {
			s.name = o.Name
			if err := f(ctx, o); err != nil {
				return err
			}
		}
		return nil
	}
}

// sendSnapshots sends each wanted snapshot as a delta from the one before, and leaves the base for the volume itself.
func (s *sender) sendSnapshots(ctx context.Context, o *outgoing) error {
	wanted, sent := collect.Set(o.Wanted), false
	o.setBase(s.checkpointBase(o))
	for _, snapshot := range o.Snapshots {
		v, state := o.Volume.Snapshot(snapshot.ID), stateRef{Snapshot: snapshot.ID}
		s.name = o.Name + "/" + snapshot.Name
		if o.has(snapshot.ID) {
			usable, err := s.hasSnapshot(ctx, o, snapshot)
			if err != nil {
				return err
			}
			if usable {
				o.setBase(sendBase{stateRef: state, local: &v})
			}
			wanted[snapshot.ID] = !usable
		}
		if !wanted[snapshot.ID] {
			continue
		}
		unpin, found, err := s.hold(ctx, o, v)
		if found {
			err = s.sendSnapshot(ctx, o, v, state)
			o.base.stateRef, o.base.local, sent = state, &v, true
		} else {
			s.round.Missing = append(s.round.Missing, snapshot.ID)
		}
		unpin()
		if err != nil {
			return fmt.Errorf("snapshot %s: %w", s.name, err)
		}
	}
	if len(o.Checkpoints) > 0 || o.Seed && !sent { // these are newer than the last common snapshot
		o.setBase(s.checkpointBase(o))
	}
	return nil
}

func (s *sender) sendSnapshot(ctx context.Context, o *outgoing, v Volume, state stateRef) error {
	if err := s.sendState(ctx, o, v, state, time.Time{}, true); err != nil {
		return err
	}
	if err := s.verify(ctx, o, v, state); errors.Is(err, api.CopyDiffers) {
		s.distrustCheckpoints(o) // its base may have been a checkpoint
		return err
	} else if err != nil {
		return err
	}
	_, err := s.call(request{Op: opCommit, Target: o.position})
	return err
}

// hold keeps a snapshot from being deleted until unpin is called, and reports whether it exists.
func (s *sender) hold(ctx context.Context, o *outgoing, v Volume) (unpin func(), found bool, err error) {
	if err := v.validate(); err != nil {
		return func() {}, false, err
	}
	unpin = s.pin(ctx, o.driver, o.Pool, v)
	defer s.volumes.Lock(volumeLockKey(o.Pool, v))()
	_, found, err = o.driver.FindVolume(ctx, o.Pool, v)
	return unpin, found, err
}

// read calls f with the directory or block device of a volume.
func (s *sender) read(ctx context.Context, o *outgoing, v Volume, f func(path string) error) error {
	defer s.pin(ctx, o.driver, o.Pool, v)()
	path, err := s.openContent(ctx, o.driver, o.Pool, v)
	if err != nil {
		return err
	}
	before, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := f(path); err != nil {
		return err
	}
	if after, err := os.Stat(path); err != nil || !os.SameFile(before, after) { // deletion starts with a rename
		return api.Errorf(api.NotFound, "The volume of %s was deleted during the transfer", o.Name)
	}
	return nil
}

// precopy starts the state of a volume that is read in place. If a freeze follows, it sends the bulk of the files before that.
func (s *sender) precopy(ctx context.Context, o *outgoing) error {
	if !o.inPlace {
		return nil
	}
	if err := s.begin(ctx, o, o.Volume, s.result()); err != nil || s.Freeze == nil || o.Block {
		return err
	}
	if err := s.patch(ctx, o, o.Volume, time.Now(), true); err != nil {
		return err
	}
	return s.prepareVerification(ctx, o)
}

func (s *sender) sendCaptured(ctx context.Context, o *outgoing) error {
	if o.captured == nil {
		return nil
	}
	unpin, found, err := s.hold(ctx, o, *o.captured)
	defer unpin()
	if err == nil && !found {
		err = requireVolume(ctx, o.driver, o.Pool, *o.captured)
	}
	if err != nil {
		return err
	}
	if err := s.sendState(ctx, o, *o.captured, s.result(), o.asOf, s.Checkpoint); err != nil {
		return err
	}
	return s.verifyCaptured(ctx, o)
}

// commitResult completes the volume or checkpoint, once the data of all sources have arrived.
func (s *sender) commitResult(_ context.Context, o *outgoing) error {
	if s.Checkpoint && o.base.index != nil {
		if err := saveIndex(s.indexPath(o.Pool, o.Chain, s.next), o.base.reader()); err != nil {
			return err
		}
	}
	_, err := s.call(request{Op: opCommit, Target: o.position})
	return err
}
