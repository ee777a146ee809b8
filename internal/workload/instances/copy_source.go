package instances

import (
	"context"
	"errors"
	"fmt"
	"io"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/transferconn"
)

// A copySource is an instance, or one of its snapshots, that is being copied.
type copySource struct {
	*host
	view *state.View
	row  *state.Instance
	// snapshot is the ID of the snapshot to copy instead of the instance, if any.
	snapshot string
	// lock is nil if a snapshot is copied, or another member owns the instance.
	lock              *readLock
	unpin             func()
	allowInconsistent bool
	// verifiesAll is transferconn.CopyRequest.Verify.
	verifiesAll bool
}

// openSource returns the source of a copy. It pins its snapshots, and takes its read lock if this member is to read its root
// volume.
func (s *Service) openSource(ctx context.Context, id, snapshot string, allowInconsistent bool) (c *copySource, err error) {
	c = &copySource{host: s.host, snapshot: snapshot, unpin: s.cfg.Snapshots.Pin(id), allowInconsistent: allowInconsistent}
	if c.view, c.row, err = s.find(ctx, id); err == nil && c.isLocal() && snapshot == "" {
		if c.lock, err = s.runners.readLock(ctx, id); err == nil {
			c.view, c.row, err = s.findOwned(ctx, id) // a rebuild may have ended before the lock was taken
		}
	}
	if err == nil {
		err = c.view.CheckData(id)
	}
	if err == nil && snapshot != "" {
		if snap, ok := c.view.Snapshot(snapshot); !ok || snap.Parent != id || snap.Phase != state.SnapshotCreated {
			err = api.Errorf(api.NotFound, "Instance snapshot not found")
		}
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// openOwnSource is openSource for an instance that this member must own.
func (s *Service) openOwnSource(ctx context.Context, id, snapshot string, allowInconsistent bool) (*copySource, error) {
	c, err := s.openSource(ctx, id, snapshot, allowInconsistent)
	if err == nil && !c.isLocal() {
		c.close()
		return nil, api.Errorf(api.Unavailable, "This member does not own the instance").WithHint("retry")
	}
	return c, err
}

func (c *copySource) isLocal() bool { return c.row.MemberID == c.cfg.Store.ID() }

// release thaws and unlocks the instance. Like close, it may be called more than once.
func (c *copySource) release() {
	if c.lock != nil {
		c.lock.unlock()
	}
}

func (c *copySource) close() {
	c.release()
	c.unpin()
}

// Serve is the sending end of a copy of an instance of this member or of its snapshot.
// It closes conn, and reports errors on it too. progress may be nil.
func (s *Service) Serve(ctx context.Context, conn io.ReadWriteCloser, id string, req transferconn.CopyRequest, withSnapshots bool, progress func(string)) (err error) {
	ctx, end, err := s.Preemptible(ctx, id)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer func() { err = end(err) }()
	from, err := s.openOwnSource(ctx, id, req.Snapshot, req.AllowInconsistent)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer from.close()
	from.verifiesAll = req.Verify
	return from.send(ctx, conn, withSnapshots, progress)
}

// source returns the volume to copy from a local instance.
func (c *copySource) source() (storage.Source, error) {
	root, err := c.rootVolume(c.view, c.row)
	source := storage.Source{Pool: root.pool, Volume: root.volume, Name: c.row.Name}
	if snap, ok := c.view.Snapshot(c.snapshot); ok {
		source.Volume, source.Name = storage.SnapshotVolume(snap.ID), source.Name+"/"+snap.Name
	}
	return source, err
}

func (c *copySource) send(ctx context.Context, conn io.ReadWriteCloser, withSnapshots bool, progress func(string)) error {
	source, err := c.source()
	if withSnapshots && c.snapshot == "" {
		source.Snapshots = snapshots.Offer(c.view, c.row.ID)
	}
	out := storage.Outgoing{Sources: []storage.Source{source}, Release: c.release, Progress: progress}
	if !c.allowInconsistent || c.verifiesAll {
		out.Verify = &storage.Verification{Increments: c.verifiesAll, SnapshotsOnly: c.allowInconsistent}
	}
	status := api.Stopped
	if err == nil && c.lock != nil && !c.allowInconsistent {
		status, err = c.status(c.row.ID)
	}
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	out.Idle = c.verifiesAll && !c.allowInconsistent && status == api.Stopped // a later change would be lost, so none is excused
	if status != api.Stopped {
		out.Freeze = func(ctx context.Context) (thaw func(), err error) {
			return c.lock.thaw, c.lock.quiesce(ctx, source.Pool, source.Volume)
		}
	}
	_, err = c.cfg.Volumes.Send(ctx, conn, out)
	return err
}

// copyTo creates a target from the source, and closes the source. Round.Missing has only snapshots that were deleted meanwhile.
func (c *copySource) copyTo(ctx context.Context, target storage.Target, progress func(string)) (round storage.Round, err error) {
	defer c.close()
	if len(target.Snapshots) == 0 && c.snapshot == "" {
		c.unpin()
	}
	round, err = c.transfer(ctx, target, progress)
	if snap, ok := c.view.Snapshot(c.snapshot); ok && c.isLocal() {
		err = c.cfg.Snapshots.Explain(ctx, snap, err)
	}
	if err == nil && len(round.Missing) > 0 {
		var now *state.View
		if now, _, err = c.find(ctx, c.row.ID); err == nil {
			err = snapshots.CheckMissing(now, round.Missing)
		}
	}
	if err != nil {
		return round, fmt.Errorf("copy the files of %s: %w", c.row.Name, err)
	}
	return round, nil
}

func (c *copySource) transfer(ctx context.Context, target storage.Target, progress func(string)) (round storage.Round, err error) {
	receive := func(ctx context.Context, conn io.ReadWriteCloser) (err error) {
		round, err = c.cfg.Volumes.Receive(ctx, conn, storage.Incoming{Targets: []storage.Target{target}, Progress: progress})
		return err
	}
	if !c.isLocal() {
		err = c.pull(ctx, target, progress, receive)
		return round, err
	}
	source, err := c.source()
	if err != nil {
		return round, err
	}
	if source.Pool.Name == target.Pool.Name {
		return c.clone(ctx, source, target)
	}
	err = transferconn.Local(ctx, func(ctx context.Context, conn io.ReadWriteCloser) error { return c.send(ctx, conn, true, nil) }, receive)
	return round, err
}

// pull receives from the member that owns the source.
func (c *copySource) pull(ctx context.Context, target storage.Target, progress func(string), receive transferconn.End) error {
	owner, ok := c.view.Member(c.row.MemberID)
	if !ok || owner.Offline {
		return api.Errorf(api.MemberOffline, "The cluster member that owns %s is offline", c.row.Name)
	}
	if !c.view.Has(state.FeatureSnapshots) { // which has no snapshots
		return transferconn.PullLegacy(ctx, c.cfg.Peer(owner), owner, c.row.ID, c.allowInconsistent, func(stream io.Reader) error {
			return c.cfg.Volumes.ReceiveVolume(ctx, target.Pool, target.Volume, transferconn.ProgressReader(stream, c.row.Name, progress))
		})
	}
	request := transferconn.CopyRequest{Snapshot: c.snapshot, AllowInconsistent: c.allowInconsistent}
	conn, err := transferconn.Dial(ctx, c.cfg.Peer(owner), owner, transferconn.InstancePath+c.row.ID, request)
	if err != nil {
		return err
	}
	return receive(ctx, conn)
}

// clone copies a source within its pool. The root volume comes first, because that releases the instance.
func (c *copySource) clone(ctx context.Context, source storage.Source, target storage.Target) (round storage.Round, err error) {
	if c.snapshot != "" {
		return round, c.cfg.Volumes.CloneVolume(ctx, target.Pool, source.Volume, target.Volume)
	}
	err = c.copyRoot(ctx, target.Volume)
	c.release()
	for from, to := range target.Snapshots {
		if err != nil {
			break
		}
		if err = c.cfg.Volumes.CloneVolume(ctx, target.Pool, storage.SnapshotVolume(from), target.Volume.Snapshot(to)); errors.Is(err, api.NotFound) {
			round.Missing = append(round.Missing, from)
			err = nil
		}
	}
	return round, err
}

func (c *copySource) copyRoot(ctx context.Context, to storage.Volume) error {
	g, err := c.lock.openGroup(ctx, c.view, c.row, noVolumes, opCopy)
	if err != nil {
		return err
	}
	defer g.close()
	root, freeze := g.sources[0], g.freezer()
	if c.allowInconsistent && freeze != nil {
		freeze = nil
		root.Exclude = func(context.Context) (func(), error) { return nil, errRunning(c.row) }
	}
	return c.cfg.Volumes.CopyVolume(ctx, root, to, freeze)
}

// SendLegacy streams the root volume of an instance of this member to a member that does not know Serve.
func (s *Service) SendLegacy(ctx context.Context, id string, allowInconsistent bool, to io.Writer) error {
	from, err := s.openOwnSource(ctx, id, "", allowInconsistent)
	if err != nil {
		return err
	}
	defer from.close()
	source, err := from.source()
	if err == nil && !allowInconsistent {
		err = from.lock.quiesce(ctx, source.Pool, source.Volume)
	}
	if err != nil {
		return err
	}
	return s.cfg.Volumes.SendVolume(ctx, source.Pool, source.Volume, transferconn.TimeoutWriter(to, from.release), from.release)
}
