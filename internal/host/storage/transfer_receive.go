package storage

import (
	"cmp"
	"context"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/host/archive"
	"incusd/internal/host/storage/delta"
	"incusd/internal/host/storage/link"
)

// requestsPerState is the most that a sender needs: index, begin, five patches, two comparisons and commit.
const requestsPerState = 10

// Receive is the receiving end of one round of a transfer from any pool on any host. It closes conn. The data are on disk when
// it returns. An error of either end is returned by both, and ends a round within link.StallTimeout if the peer is gone.
//
// Streams are native between btrfs pools, and between ZFS pools whose base has the same origin. Otherwise they are file deltas;
// see package delta. A new state shares data with its base wherever CloneVolume would.
func (m *Manager) Receive(ctx context.Context, conn io.ReadWriteCloser, in Incoming) (Round, error) {
	r := &receiver{Manager: m, Incoming: in}
	if in.ReadOnly {
		ctx, r.preempt = context.WithCancelCause(ctx)
		defer r.preempt(nil)
		for _, t := range in.Targets {
			defer m.background.begin(t.Pool.Name, r.preempt)()
		}
	}
	err := link.Run(ctx, conn, func(ctx context.Context, conn *link.Conn) error {
		r.meter = meter{conn: conn, report: in.Progress, begun: time.Now()}
		var pools []Pool
		for _, t := range in.Targets {
			if err := validateEnd(t.Volume, t.Chain, in.Checkpoint); err != nil {
				return err
			}
			pools = append(pools, t.Pool)
		}
		return m.usePools(ctx, pools, func() error { return r.run(ctx) })
	})
	r.round.Bytes = r.conn.Bytes()
	return r.round, err
}

type receiver struct {
	*Manager
	Incoming
	meter
	targets []*incoming
	round   Round
	// preempt cancels a scrub; nil for a round.
	preempt context.CancelCauseFunc
}

// incoming is a Target during a round.
type incoming struct {
	Target
	offer  offer
	driver driver
	wanted map[string]bool // the snapshots that have yet to arrive
	result *stateRef       // the volume or checkpoint, once it is complete
	work   *work
	image  *imageBase // once the sender has asked for it
	guard  *reserve.Guard
}

// work is a state that is being built.
type work struct {
	Volume
	state   stateRef
	native  bool
	limits  delta.Limits
	discard func()
	// writeback is nil where the data are synced otherwise; see watch.
	writeback *durable.Writeback
}

func (r *receiver) run(ctx context.Context) error {
	h, requests := hello{Version: protocolVersion, Checkpoint: r.Checkpoint}, 1
	for _, target := range r.Targets {
		t, err := r.prepare(ctx, target)
		if err != nil {
			return err
		}
		t.guard = r.Guard(ctx, t.Pool)
		defer t.cleanUp()
		r.targets = append(r.targets, t)
		h.Targets = append(h.Targets, t.offer)
		requests += requestsPerState * (len(t.Snapshots) + 1)
	}
	if err := r.conn.Send(h); err != nil {
		return err
	}
	for range requests {
		var req request
		if err := r.conn.Receive(&req); err != nil {
			return err
		}
		if req.Op == opDone {
			if r.ReadOnly {
				return r.conn.Send(response{})
			}
			return r.finish(req.State)
		}
		if req.Target < 0 || req.Target >= len(r.targets) {
			break
		}
		if len(req.Name) <= 512 && !strings.ContainsFunc(req.Name, unicode.IsControl) {
			r.name = cmp.Or(req.Name, r.name)
		}
		t := r.targets[req.Target]
		answer, err := r.handle(reserve.NewContext(ctx, t.guard), t, req)
		if err != nil {
			return explainFull(err, t.Pool, t.Volume)
		}
		if err := r.conn.Send(answer); err != nil {
			return err
		}
	}
	return link.ErrProtocol
}

// explainFull gives a lack of space its next step.
func explainFull(err error, p Pool, v Volume) error {
	if !archive.IsFull(err) {
		return err
	}
	enlarge := "give the root disk a larger size (for a copy or a move: -d root,size=SIZE)"
	if v.Kind == KindCustom {
		enlarge = "give the volume a larger size"
	}
	return api.Errorf(api.DiskFull, "The files do not fit: %v", err).
		WithHint("free space on the storage pool %s, choose another one, or %s", p.Name, enlarge)
}

// prepare checks a target, and finds the states of it that the pool has.
func (r *receiver) prepare(ctx context.Context, target Target) (*incoming, error) {
	t := &incoming{Target: target, driver: r.drivers[target.Pool.Driver]}
	d, p := t.driver, t.Pool
	t.offer = offer{Block: t.Volume.isBlock(), Seed: t.Seed != nil, Compares: true, NoDevices: r.Untrusted}
	if streamer, ok := d.(DeltaStreamer); ok && (!r.Untrusted || streamer.ConfinesDeltas()) {
		t.offer.Native = p.Driver
	}
	if !r.Untrusted { // its sender may have no access to the image
		_, t.offer.Image = imagePath(d, p, t.Volume)
	}
	var err error
	if !r.Checkpoint {
		err = checkCreatable(ctx, d, p, t.Volume)
	}
	if err == nil && t.Volume.Replace {
		t.Volume, err = withCurrentSize(ctx, d, p, t.Volume)
	}
	if err == nil && t.Limit == 0 && r.Untrusted {
		t.Limit, err = streamLimit(p, Volume{Kind: t.Volume.Kind, Config: t.Volume.Config, EnforceSize: true})
	}
	if err == nil {
		t.offer.Checkpoints, err = listCheckpoints(ctx, d, p, t.Chain)
		r.chains.retain(r.Retention, p, t.Chain, t.offer.Checkpoints...)
	}
	if err == nil && t.Chain != "" { // what this host has sent as a former owner says nothing about the data that arrive
		err = removeFile(r.localRoundMarkPath(p, t.Chain))
	}
	if err == nil && t.SeedChain != "" {
		err = r.seedFromChain(ctx, t)
	}
	if err == nil && t.Seed != nil {
		if err = t.Seed.validate(); err == nil {
			_, t.offer.Seed, err = d.FindVolume(ctx, p, *t.Seed)
		}
	}
	if err != nil || len(t.Snapshots) == 0 {
		return t, err
	}
	ids, err := listSnapshots(ctx, d, p)
	for _, source := range slices.Sorted(maps.Keys(t.Snapshots)) {
		if _, found := slices.BinarySearch(ids, t.Snapshots[source]); found {
			t.offer.Present = append(t.offer.Present, source)
		} else {
			t.offer.Wanted = append(t.offer.Wanted, source)
			err = cmp.Or(err, SnapshotVolume(t.Snapshots[source]).validate())
		}
	}
	t.wanted = collect.Set(t.offer.Wanted)
	return t, err
}

// finish ends a round in which every target has reached the same state, or none has changed.
func (r *receiver) finish(state stateRef) error {
	r.round.Unchanged = r.Checkpoint && !slices.ContainsFunc(r.targets, func(t *incoming) bool { return t.result != nil })
	for _, t := range r.targets {
		if r.round.Unchanged && !slices.Contains(t.offer.Checkpoints, state.Checkpoint) ||
			!r.round.Unchanged && (t.result == nil || *t.result != state) {
			return link.ErrProtocol
		}
		r.round.Missing = append(r.round.Missing, slices.Sorted(maps.Keys(t.wanted))...)
	}
	r.round.Number = state.Checkpoint.round()
	r.flush()
	return r.conn.Send(response{})
}

func (r *receiver) handle(ctx context.Context, t *incoming, req request) (answer response, err error) {
	base, ok := t.base(req.Base)
	if base != nil {
		defer r.pin(ctx, t.driver, t.Pool, *base)()
	}
	streamer, _ := t.driver.(DeltaStreamer)
	switch native := t.offer.Native != ""; {
	case req.Op == opCompare:
		return answer, r.serveComparison(ctx, t, req)
	case !ok, r.ReadOnly:
	case req.Op == opResend && !r.Untrusted && t.offer.has(req.State.Snapshot):
		t.wanted[req.State.Snapshot] = true
		return answer, nil
	case req.Op == opBaseID && native && base != nil:
		answer.BaseID, err = streamer.BaseID(ctx, t.Pool, *base)
		return answer, err
	case req.Op == opImage && t.offer.Image && t.image == nil:
		t.image = r.newImageBase(ctx, t.driver, t.Pool, ImageVolume(t.Volume.Image))
		return response{BaseID: t.image.digest}, nil
	case req.Op == opIndex && base != nil:
		return answer, r.sendIndex(ctx, t, *base)
	case req.Op == opNative && native && !req.Base.Seed && r.start(ctx, t, req.State):
		return answer, r.receiveStream(ctx, t, streamer, base)
	case req.Op == opBegin && r.start(ctx, t, req.State):
		return answer, r.beginPatches(ctx, t, req, base)
	case req.Op == opPatch && t.work != nil && !t.work.native:
		return answer, r.patch(ctx, t)
	case req.Op == opCommit && t.work != nil:
		return answer, r.commitWork(ctx, t)
	}
	return answer, link.ErrProtocol
}

// receiveStream creates the temporary volume from a native stream.
func (r *receiver) receiveStream(ctx context.Context, t *incoming, streamer DeltaStreamer, base *Volume) error {
	t.work.native = true
	if err := t.guard.Check(0); err != nil {
		return err
	}
	if err := t.watch(ctx); err != nil {
		return err
	}
	observe := r.tick
	if !streamer.ConfinesDeltas() { // the limits, which include the guard, do not see its writes
		observe = func(n int) error { return cmp.Or(r.tick(n), t.guard.Spend(int64(n))) }
	}
	return r.conn.ReceiveData(observe, func(stream io.Reader) error {
		return streamer.ReceiveDelta(ctx, t.Pool, base, t.work.Volume, stream, t.work.limits)
	})
}

// beginPatches creates the temporary volume for file deltas.
func (r *receiver) beginPatches(ctx context.Context, t *incoming, req request, base *Volume) error {
	if err := t.guard.Check(0); err != nil {
		return err
	}
	if err := r.createWork(ctx, t, req, base); err != nil {
		return err
	}
	return t.watch(ctx)
}

// watch starts to collect the writeback errors of the temporary volume, for adopt.
func (t *incoming) watch(ctx context.Context) (err error) {
	w := t.work
	switch features := t.driver.Features(t.Pool); {
	case features.NeverDropsWrites:
		return nil // Adopt waits for a suspended pool
	case features.Subvolumes:
		if w.writeback, err = durable.WatchWriteback(features.Root); err == nil {
			w.limits.Opened = w.writeback.Track
		}
		return err
	}
	if w.isBlock() {
		return nil // PatchImage syncs
	}
	dir, err := t.driver.MountVolume(ctx, t.Pool, w.Volume)
	if err == nil {
		w.writeback, err = durable.WatchWriteback(dir)
	}
	return err
}

// volume returns the volume of a state that is known to be valid.
func (t *incoming) volume(state stateRef) Volume {
	switch {
	case state.Snapshot != "":
		return t.Volume.Snapshot(t.Snapshots[state.Snapshot])
	case state.Checkpoint != "":
		return t.Volume.Snapshot(state.Checkpoint.id(t.Chain))
	}
	return t.Volume
}

// base returns the volume of a state that the sender may build on, which is nil for the empty state.
func (t *incoming) base(ref stateRef) (v *Volume, ok bool) {
	switch ref {
	case stateRef{}:
		return nil, true
	case stateRef{Seed: true}:
		return t.Seed, t.offer.Seed
	case stateRef{Image: true}:
		if t.image != nil {
			return &t.image.Volume, t.image.digest != ""
		}
	case stateRef{Snapshot: ref.Snapshot}:
		ok = t.Snapshots[ref.Snapshot] != "" && !t.wanted[ref.Snapshot]
	case stateRef{Checkpoint: ref.Checkpoint}:
		ok = slices.Contains(t.offer.Checkpoints, ref.Checkpoint)
	}
	if !ok {
		return nil, false
	}
	return new(t.volume(ref)), true
}

// start reserves a temporary volume for a state, and reports whether the sender may create that state.
func (r *receiver) start(ctx context.Context, t *incoming, state stateRef) (ok bool) {
	switch state {
	case stateRef{}:
		ok = !r.Checkpoint
	case stateRef{Snapshot: state.Snapshot}:
		ok = t.wanted[state.Snapshot]
	case stateRef{Checkpoint: state.Checkpoint}:
		ok = r.Checkpoint && state.Checkpoint.valid() && !slices.Contains(t.offer.Checkpoints, state.Checkpoint)
	}
	if !ok || t.work != nil || t.result != nil {
		return false
	}
	r.chains.retain(r.Retention, t.Pool, t.Chain, state.Checkpoint)
	left := cmp.Or(t.Limit, math.MaxInt64)
	t.work = &work{state: state, limits: delta.Limits{Devices: !r.Untrusted, Spend: func(n int64) error {
		if n > left {
			return api.Errorf(api.TooLarge, "The data of %s exceed the limit of %d bytes", t.Volume.subject(), t.Limit).
				WithHint("give the copy a larger size")
		}
		left -= n
		return t.guard.Spend(n)
	}}}
	t.work.limits.Flat = t.driver.Features(t.Pool).PlainDirectories // copies would lose a subvolume, and hard links cannot leave one
	t.work.Volume, t.work.discard = r.newDeferredTemporary(ctx, t.driver, t.Pool, t.Volume, r.Defer)
	return true
}

func (t *incoming) cleanUp() {
	defer t.guard.Close()
	t.dropWork()
	if t.image != nil {
		t.image.discard()
	}
}

func (t *incoming) dropWork() {
	if t.work != nil {
		t.guard.SetTarget("")
		t.work.writeback.Close()
		t.work.discard()
		t.work = nil
	}
}

func (r *receiver) sendIndex(ctx context.Context, t *incoming, base Volume) error {
	path, err := r.openContent(ctx, t.driver, t.Pool, base)
	if err != nil {
		return err
	}
	diff := delta.Diff
	if t.offer.Block {
		diff = delta.DiffImage
	}
	return r.conn.SendData(r.tick, func(w io.Writer) error { return diff(ctx, path, delta.Options{Index: w}) })
}

// createWork creates the temporary volume with the content of base, by the cheapest means.
func (r *receiver) createWork(ctx context.Context, t *incoming, req request, base *Volume) (err error) {
	d, p, w := t.driver, t.Pool, t.work
	grows := false
	if t.offer.Block {
		if grows, err = r.sizeWork(ctx, t, req.Size, base); err != nil {
			return err
		}
	}
	if base == nil {
		return d.CreateVolume(ctx, p, w.Volume, func(context.Context, string) error { return nil })
	}
	defer r.volumes.RLock(volumeLockKey(p, *base))()
	if err := requireVolume(ctx, d, p, *base); err != nil {
		return err
	}
	snapshotter, atomic := d.(Snapshotter)
	links, canLink := d.(linker)
	switch fromCheckpoint := req.Base.Checkpoint != ""; {
	case atomic:
		err = snapshotter.Snapshot(ctx, p, *base, w.Volume)
	case fromCheckpoint && r.Disposable && req.State.Snapshot == "" && !grows:
		t.offer.Checkpoints = nil
		err = r.consumeCheckpoint(ctx, d, p, t.Chain, req.Base.Checkpoint, w.Volume)
	case fromCheckpoint && req.State.Checkpoint != "" && canLink && !t.offer.Block:
		err = links.LinkVolume(ctx, p, *base, w.Volume)
	default:
		err = d.CloneVolume(ctx, p, *base, w.Volume)
	}
	if err != nil || !grows {
		return err
	}
	resize, err := d.PlanResize(ctx, p, w.Volume)
	if err != nil || resize == nil {
		return err
	}
	return d.ResizeVolume(ctx, p, w.Volume, *resize)
}

// sizeWork sizes a temporary block volume for an image and for its base, and reports whether the image is the larger one.
func (r *receiver) sizeWork(ctx context.Context, t *incoming, size int64, base *Volume) (grows bool, err error) {
	if _, err := sizedFor(t.Volume, size); err != nil {
		return false, err
	}
	if t.Limit > 0 && size > t.Limit {
		return false, t.work.limits.Charge(size)
	}
	var before int64
	if base != nil {
		path, err := r.openContent(ctx, t.driver, t.Pool, *base)
		if err == nil {
			before, err = imageSize(path)
		}
		if err != nil {
			return false, err
		}
	}
	t.work.Volume = t.work.withSize(uint64(max(size, before)))
	return size > before, nil
}

func (r *receiver) patch(ctx context.Context, t *incoming) error {
	path, err := contentPath(ctx, t.driver, t.Pool, t.work.Volume)
	if err != nil {
		return err
	}
	patch := delta.Patch
	if t.offer.Block {
		patch = delta.PatchImage
	}
	t.guard.SetTarget(path)
	return r.conn.ReceiveData(r.tick, func(stream io.Reader) error { return patch(ctx, path, stream, t.work.limits) })
}

// commitWork durably gives the temporary volume the name of its state.
func (r *receiver) commitWork(ctx context.Context, t *incoming) error {
	d, p, w, to := t.driver, t.Pool, t.work, t.volume(t.work.state)
	defer t.dropWork()
	if r.Untrusted && !t.offer.Block {
		if err := checkReceived(ctx, d, p, w.Volume, t.Volume.Kind); err != nil {
			return err
		}
	}
	defer r.volumes.Lock(volumeLockKey(p, to))()
	if t.offer.has(w.state.Snapshot) { // it is sent again, because it has differed
		if err := r.checkUnread(p, to); err != nil {
			return err
		}
		if err := r.deleteVolume(ctx, d, p, to); err != nil {
			return err
		}
	}
	err := r.create(ctx, d, p, to, func(staging Volume) error {
		if err := adopt(ctx, d, p, w, staging); err != nil || !t.offer.Block {
			return err
		}
		return checkReceived(ctx, d, p, staging, to.Kind)
	})
	if w.state.Snapshot != "" {
		delete(t.wanted, w.state.Snapshot)
	} else {
		t.result = &w.state
	}
	return err
}

// adopt gives the content of the temporary volume another name, and fails unless all of it is on the disk.
func adopt(ctx context.Context, d driver, p Pool, w *work, to Volume) error {
	if streamer, ok := d.(DeltaStreamer); ok {
		if err := streamer.Adopt(ctx, p, w.Volume, to, w.native); err != nil || w.writeback == nil {
			return err
		}
		// Adopt has committed the metadata. syncfs would add the dirty data of other containers to the downtime of a move.
		return w.writeback.SyncTracked()
	}
	if w.writeback != nil {
		if err := w.writeback.Sync(); err != nil {
			return err
		}
		w.writeback.Close() // the rename may unmount the volume
	}
	return d.RenameVolume(ctx, p, w.Volume, to)
}
