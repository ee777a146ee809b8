package storage

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage/compare"
	"incusd/internal/host/storage/link"
)

// A Verification makes the rounds of a transfer compare each state with its source before the receiver commits it. A difference
// fails the round with api.CopyDiffers. The Verification remembers what was equal, so that a later round reads only what has
// changed. It serves one round at a time.
type Verification struct {
	// Existing also compares the snapshots that the receiver already has. Without it, a round that adds snapshots to those is not
	// verified, because that would read whole volumes for the sake of small increments.
	Existing bool
	// Increments verifies such a round all the same: the snapshots that it adds, and the volume.
	Increments bool
	// SnapshotsOnly leaves out the volume itself, which is in use and not frozen.
	SnapshotsOnly bool
	// Repair makes the round after a difference replace the receiver's version. It sends such a snapshot again, and a volume without
	// building on any checkpoint.
	Repair bool

	sources map[string]*verifiedSource // by volumeLockKey
	// differences has the message of each state that has differed.
	differences []string
	recurring   bool
	// disputed has the states of which either end may have the intact version.
	disputed []stateRef
}

// A verifiedSource is what a Verification knows about the copies of one Source.
type verifiedSource struct {
	known compare.Known
	// stored replaces known for the snapshots that a round has not taken itself, if it sends file deltas. Nothing says how close to a
	// write they were taken, so the volume must not inherit from them.
	stored compare.Known
	// scrubbed, if set, replaces known for the volume itself. It says nothing about the copies of snapshots.
	scrubbed *compare.Known
	// snapshots says for the ID of each compared snapshot whether it was equal.
	snapshots map[string]bool
	// complete says that the volume itself was equal in a round that has ended in it, and not in a checkpoint.
	complete bool
	// begun is a time before the current round has captured the volume.
	begun time.Time
	// baseline is the latest snapshot or checkpoint that was equal.
	baseline stateRef
	// damaged says that the receiver's checkpoints are not to be trusted.
	damaged bool
}

// knownOf returns the entries that were equal in earlier copies of a state.
func (v *verifiedSource) knownOf(state stateRef) *compare.Known {
	if state.Snapshot == "" && v.scrubbed != nil {
		return v.scrubbed
	}
	return &v.known
}

func (v *Verification) of(s Source) *verifiedSource {
	key := volumeLockKey(s.Pool, s.Volume)
	if v.sources[key] == nil {
		collect.Put(&v.sources, key, &verifiedSource{snapshots: map[string]bool{}})
	}
	return v.sources[key]
}

// WasEqual reports whether the copy of a volume has been found equal to it or, unless snapshot is empty, that of its snapshot with that
// ID. A checkpoint does not count.
func (v *Verification) WasEqual(p Pool, volume Volume, snapshot string) bool {
	verified := v.of(Source{Pool: p, Volume: volume})
	if snapshot != "" {
		return verified.snapshots[snapshot]
	}
	return verified.complete
}

// SetEqual records the result of a comparison for WasEqual.
func (v *Verification) SetEqual(s Source, snapshot string, equal bool) {
	if snapshot != "" {
		v.of(s).snapshots[snapshot] = equal
	} else {
		v.of(s).complete = equal
	}
}

// Repairable reports whether another round may repair the differences: no volume has differed although it was sent in full.
func (v *Verification) Repairable() bool { return !v.recurring }

// Difference returns an api.CopyDiffers with the differences so far, even if they have been repaired; nil if there were none.
func (v *Verification) Difference() error {
	if len(v.differences) == 0 {
		return nil
	}
	return api.Errorf(api.CopyDiffers, "%s", strings.Join(v.differences, ". "))
}

// Disputed reports whether the receiver may have the intact version of any difference, and returns the IDs of such snapshots. It
// has not if its files are missing or unreadable.
func (v *Verification) Disputed() (snapshots []string, disputed bool) {
	for _, state := range v.disputed {
		if state.Snapshot != "" {
			snapshots = append(snapshots, state.Snapshot)
		}
	}
	return snapshots, len(v.disputed) > 0
}

func (v *Verification) record(difference *api.Error) {
	if len(v.differences) < compare.MaxDifferences && !slices.Contains(v.differences, difference.Message) {
		v.differences = append(v.differences, difference.Message)
	}
}

// planVerification decides whether a round verifies a source.
func (s *sender) planVerification(o *outgoing) {
	incremental := len(o.Present) > 0 && len(o.Wanted) > 0
	if s.Verify == nil || incremental && !s.Verify.Existing && !s.Verify.Increments {
		s.round.Verified = false
		return
	}
	o.verified = s.Verify.of(o.Source)
	o.verified.begun = compare.Now()
	s.round.Verified = s.round.Verified && !s.Verify.SnapshotsOnly
	if o.verified.damaged && s.Verify.Repair {
		o.Checkpoints = nil
	}
}

// hasSnapshot reports whether the receiver's copy of a snapshot can stay. Otherwise the receiver expects it again.
func (s *sender) hasSnapshot(ctx context.Context, o *outgoing, snapshot NamedSnapshot) (bool, error) {
	if o.verified == nil || !s.Verify.Existing {
		return true, nil
	}
	v, state := o.Volume.Snapshot(snapshot.ID), stateRef{Snapshot: snapshot.ID}
	equal, compared := o.verified.snapshots[snapshot.ID]
	if !compared {
		unpin, found, err := s.hold(ctx, o, v)
		defer unpin()
		if err != nil {
			return true, err
		}
		if !found { // the receiver's copy is all that is left of it
			o.verified.snapshots[snapshot.ID] = true
			return true, nil
		}
		err = s.verify(ctx, o, v, state)
		return err == nil, err
	}
	if equal {
		return true, nil
	}
	_, err := s.call(request{Op: opResend, Target: o.position, State: state})
	return false, err
}

// verify compares a volume or snapshot with a state of the receiver, which may be the uncommitted one. Nothing may change either.
func (s *sender) verify(ctx context.Context, o *outgoing, v Volume, state stateRef) error {
	if o.verified == nil || s.Verify.SnapshotsOnly && state.Snapshot == "" {
		return nil
	}
	_, atomic := o.driver.(Snapshotter)
	result, err := s.compare(ctx, o, v, state, compare.Options{UnstoredTimes: atomic && s.Idle && state.Snapshot == ""})
	if err != nil {
		return err
	}
	return s.recordComparison(o, state, result)
}

// verifyCaptured compares the state that has been sent from a snapshot. An idle volume is read itself, because that, and not the
// snapshot, is what a move deletes.
func (s *sender) verifyCaptured(ctx context.Context, o *outgoing) error {
	if s.Idle {
		return s.verify(ctx, o, o.Volume, s.result())
	}
	return s.verify(ctx, o, *o.captured, s.result())
}

// prepareVerification reads the files of a volume that is in use, so that a later comparison need not.
func (s *sender) prepareVerification(ctx context.Context, o *outgoing) error {
	if o.verified == nil {
		return nil
	}
	_, err := s.compare(ctx, o, o.Volume, s.result(), compare.Options{Live: true})
	return err
}

// planInPlaceVerification is called before the last pass over a volume that is read in place, and its result after that pass.
func (s *sender) planInPlaceVerification(o *outgoing) (verify func(context.Context) error) {
	switch {
	case o.verified == nil || s.Idle || s.Verify.SnapshotsOnly:
		return func(ctx context.Context) error { return s.verify(ctx, o, o.Volume, s.result()) }
	case s.Checkpoint && s.Freeze == nil: // the container runs, and a later round corrects this one
		s.round.Verified = false
		return func(ctx context.Context) error { return s.prepareVerification(ctx, o) }
	}
	begun := compare.NextTick()
	return func(ctx context.Context) error { return s.verifyLastPass(ctx, o, compare.Options{ChangesFrom: begun}) }
}

// recordVerification calls pass, the last pass over a volume that is read in place, and then reads what its comparison needs.
// verify may therefore be called after the thaw.
func (s *sender) recordVerification(ctx context.Context, o *outgoing, pass func() error) (verify func(context.Context) error, err error) {
	if o.verified == nil {
		return func(context.Context) error { return nil }, pass()
	}
	options := compare.Options{ChangesFrom: compare.NextTick()}
	if err := pass(); err != nil {
		return nil, err
	}
	err = s.read(ctx, o, o.Volume, func(path string) (err error) {
		options.Recording, err = compare.Record(ctx, compare.Tree{Path: path, Image: o.Block}, o.verified.knownOf(s.result()))
		return err
	})
	return func(ctx context.Context) error { return s.verifyLastPass(ctx, o, options) }, explainReading(s.name, err)
}

func (s *sender) verifyLastPass(ctx context.Context, o *outgoing, options compare.Options) error {
	result, err := s.compare(ctx, o, o.Volume, s.result(), options)
	if err != nil {
		return err
	}
	if result.Excused { // a file session writes despite a freeze
		s.round.Verified = false
		s.cfg.Log.Info("files were changed during their transfer, and are not verified", "pool", o.Pool.Name, "volume", o.Volume.Key())
	}
	return s.recordComparison(o, s.result(), result)
}

// compare runs the source's end of a comparison.
func (s *sender) compare(
	ctx context.Context, o *outgoing, v Volume, state stateRef, options compare.Options,
) (result compare.Result, err error) {
	baseline := o.verified.baseline
	o.chooseKnowledge(&options, v, state)
	options.NoDevices = o.NoDevices
	options.Streamed = baseline != stateRef{} && o.Native == o.Pool.Driver && o.driver.Features(o.Pool).BlockStreams
	if o.Volume.Kind == KindContainer || o.Volume.Image != "" {
		options.TimedDirectory = "rootfs" // the other files may come from the receiver's copy of the image
	}
	tree := compare.Tree{Image: o.Block, Slow: s.slow}
	if baseline != (stateRef{}) && o.Native == o.Pool.Driver {
		tree.Baseline = baselinePath(o.driver, o.Pool, o.localVolume(baseline))
	}
	run := func(path string) (err error) {
		req := request{Op: opCompare, Target: o.position, State: state, Baseline: baseline, Slow: s.slow, Name: s.name}
		if err := s.conn.Send(req); err != nil {
			return err
		}
		tree.Path = path
		if result, err = compare.Run(ctx, s.conn, tree, options); err != nil {
			return explainReading(s.name, err)
		}
		return s.conn.Receive(new(response))
	}
	if s.report != nil {
		s.report(s.name + ": verifying")
	}
	if s.preempt != nil {
		err = s.readInBackground(ctx, o.driver, o.Pool, v, s.preempt, run)
	} else {
		err = s.read(ctx, o, v, run)
	}
	s.round.Compared += result.Read
	return result, err
}

// chooseKnowledge sets the options that decide which files a comparison of v skips, and which a later one may skip. A file delta skips
// files by the same evidence, their change times. The comparison must trust that no further, or it would repeat the delta's mistakes.
func (o *outgoing) chooseKnowledge(options *compare.Options, v Volume, state stateRef) {
	options.Known = o.verified.knownOf(state)
	sendsFiles := o.Native != o.Pool.Driver
	switch {
	case o.captured != nil && v.path() == o.captured.path():
		options.AsOf = o.verified.begun
		options.Unstable = sendsFiles && o.asOf.IsZero() // the next delta reads every file, too
	case v.Kind != KindSnapshot:
		options.Unstable = !options.Live // only a live comparison ends the writes to a file before it reads that
	case sendsFiles:
		options.Known = &o.verified.stored
	}
}

// localVolume returns the sender's snapshot of a snapshot or a checkpoint.
func (o *outgoing) localVolume(state stateRef) Volume {
	if state.Snapshot != "" {
		return o.Volume.Snapshot(state.Snapshot)
	}
	return o.Volume.Snapshot(state.Checkpoint.id(o.Chain))
}

// baselinePath returns compare.Tree.Baseline for a snapshot, which need not exist any more.
func baselinePath(d driver, p Pool, v Volume) string {
	features := d.Features(p)
	switch {
	case !features.Subvolumes:
		return ""
	case v.isBlock():
		return blockFile(features.Root, v)
	}
	return v.pathIn(features.Root)
}

// explainReading explains the failure to read a source with a name.
func explainReading(name string, err error) error {
	if errors.Is(err, syscall.EIO) {
		return api.Errorf(api.SourceUnreadable, "The data of %s cannot be read: %v", name, err)
	}
	return explainComparison(err)
}

func explainComparison(err error) error {
	if errors.Is(err, compare.ErrProtocol) {
		return link.ErrProtocol
	}
	return err
}

// recordComparison records the result of a comparison, and returns its differences as an error.
func (s *sender) recordComparison(o *outgoing, state stateRef, result compare.Result) error {
	equal := len(result.Differences) == 0
	if state.Snapshot != "" || state == (stateRef{}) {
		s.Verify.SetEqual(o.Source, state.Snapshot, equal)
	}
	if equal {
		o.verified.baseline = state
		return nil
	}
	if state.Snapshot == "" {
		s.distrustCheckpoints(o)
	}
	isReadable := func(d compare.Difference) bool { return !d.IsUnreadable() }
	if len(result.Differences) == compare.MaxDifferences || slices.ContainsFunc(result.Differences, isReadable) {
		s.Verify.disputed = append(s.Verify.disputed, state)
	}
	err := errDiffers(s.name, result.Differences)
	s.Verify.record(err)
	return err
}

// distrustCheckpoints records that a state differs which may have been built on a checkpoint.
func (s *sender) distrustCheckpoints(o *outgoing) {
	s.Verify.recurring = s.Verify.recurring || o.verified.damaged
	o.verified.damaged = true
	o.verified.scrubbed = nil // the repair replaces all files
}

func errDiffers(name string, differences []compare.Difference) *api.Error {
	files := collect.Map(differences, compare.Difference.String)
	if len(files) == compare.MaxDifferences {
		files = append(files, "there may be more")
	}
	return api.Errorf(api.CopyDiffers, "The copy of %s differs from its source: %s", name, strings.Join(files, "; "))
}
