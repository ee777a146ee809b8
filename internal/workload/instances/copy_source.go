package instances

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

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
	// volumes are copied together with the root volume. group has locked them, unless another member owns the instance.
	volumes []transferconn.CopiedVolume
	group   *volumeGroup
	// lock is nil if a snapshot is copied without volumes, or another member owns the instance.
	lock              *readLock
	unpin             func()
	allowInconsistent bool
	// verifiesAll is transferconn.CopyRequest.Verify.
	verifiesAll bool
}

// openSource returns the source of a copy. It pins its snapshots, and takes its read lock if this member is to read a volume that
// may be in use.
func (s *Service) openSource(ctx context.Context, id string, req transferconn.CopyRequest) (c *copySource, err error) {
	snapshot := req.Snapshot
	c = &copySource{
		host: s.host, snapshot: snapshot, volumes: req.Volumes, unpin: s.cfg.Snapshots.Pin(id),
		allowInconsistent: req.AllowInconsistent, verifiesAll: req.Verify,
	}
	if c.view, c.row, err = s.find(ctx, id); err == nil && c.isLocal() && (snapshot == "" || len(c.volumes) > 0) {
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
	if err == nil && c.lock != nil {
		err = c.openGroup(ctx)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// openGroup locks the custom volumes, and pins their snapshots.
func (c *copySource) openGroup(ctx context.Context) (err error) {
	if c.group, err = c.lock.openGroup(ctx, c.view, c.row, noVolumes, opCopy); err != nil {
		return err
	}
	for _, volume := range c.volumes {
		row, err := c.view.VolumeBeside(c.row, volume.ID)
		if err != nil {
			return err
		}
		if err := c.group.add(ctx, row); err != nil {
			return err
		}
		if volume.Snapshot == "" {
			continue
		}
		c.group.unlocks = append(c.group.unlocks, c.cfg.Snapshots.Pin(row.ID))
		if snap, ok := c.cfg.Store.Local().Snapshot(volume.Snapshot); !ok || snap.Parent != row.ID || snap.Phase != state.SnapshotCreated {
			return api.Errorf(api.Conflict, "The snapshot of the volume %q was deleted meanwhile", row.Name).WithHint("try again")
		}
	}
	return nil
}

// openOwnSource is openSource for an instance that this member must own.
func (s *Service) openOwnSource(ctx context.Context, id string, req transferconn.CopyRequest) (*copySource, error) {
	c, err := s.openSource(ctx, id, req)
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
	if c.group != nil {
		c.group.close()
		c.group = nil
	}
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
	from, err := s.openOwnSource(ctx, id, req)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer from.close()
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

// volumeSource returns the nth custom volume to copy from a local instance.
func (c *copySource) volumeSource(n int) storage.Source {
	from := c.group.sources[n+1]
	if id := c.volumes[n].Snapshot; id != "" {
		from.Volume = from.Volume.Snapshot(id)
	}
	return storage.Source{Pool: from.Pool, Volume: from.Volume, Name: c.group.volumes[n].Name}
}

// freezer returns the storage.Freezer of a local source that has a group; nil if nothing is to be frozen.
func (c *copySource) freezer() storage.Freezer {
	isInUse := func(v transferconn.CopiedVolume) bool { return v.Snapshot == "" }
	if c.allowInconsistent || c.snapshot != "" && !slices.ContainsFunc(c.volumes, isInUse) {
		return nil
	}
	return c.group.freezer()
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
	for n := range c.volumes {
		out.Sources = append(out.Sources, c.volumeSource(n))
	}
	if len(c.volumes) > 0 {
		out.Freeze = c.freezer()
	} else if status != api.Stopped {
		out.Freeze = func(ctx context.Context) (thaw func(), err error) {
			return c.lock.thaw, c.lock.quiesce(ctx, source.Pool, source.Volume)
		}
	}
	_, err = c.cfg.Volumes.Send(ctx, conn, out)
	return err
}

// copyTo creates the targets, which are those of the root volume and then of c.volumes, and closes the source. Round.Missing has only
// snapshots that were deleted meanwhile.
func (c *copySource) copyTo(ctx context.Context, targets []storage.Target, progress func(string)) (round storage.Round, err error) {
	defer c.close()
	if len(targets[0].Snapshots) == 0 && c.snapshot == "" {
		c.unpin()
	}
	round, err = c.transfer(ctx, targets, progress)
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

func (c *copySource) transfer(ctx context.Context, targets []storage.Target, progress func(string)) (round storage.Round, err error) {
	receive := func(ctx context.Context, conn io.ReadWriteCloser) (err error) {
		round, err = c.cfg.Volumes.Receive(ctx, conn, storage.Incoming{Targets: targets, Progress: progress})
		return err
	}
	if !c.isLocal() {
		err = c.pull(ctx, receive)
		return round, err
	}
	source, err := c.source()
	if err != nil {
		return round, err
	}
	sources, canClone := []storage.Source{source}, source.Pool.Name == targets[0].Pool.Name
	for n, target := range targets[1:] {
		const fileSystem = "block.filesystem" // a clone has that of its source
		from := c.group.sources[n+1]
		canClone = canClone && from.Pool.Name == target.Pool.Name && from.Volume.Config[fileSystem] == target.Volume.Config[fileSystem]
		sources = append(sources, c.volumeSource(n))
	}
	if canClone {
		return c.clone(ctx, sources, targets)
	}
	err = transferconn.Local(ctx, func(ctx context.Context, conn io.ReadWriteCloser) error { return c.send(ctx, conn, true, nil) }, receive)
	return round, err
}

// pull receives from the member that owns the source.
func (c *copySource) pull(ctx context.Context, receive transferconn.End) error {
	owner, ok := c.view.Member(c.row.MemberID)
	if !ok || owner.Offline {
		return api.Errorf(api.MemberOffline, "The cluster member that owns %s is offline", c.row.Name)
	}
	request := transferconn.CopyRequest{Snapshot: c.snapshot, AllowInconsistent: c.allowInconsistent, Volumes: c.volumes}
	conn, err := transferconn.Dial(ctx, c.cfg.Peer(owner), owner, transferconn.InstancePath+c.row.ID, request)
	if err != nil {
		return err
	}
	err = receive(ctx, conn)
	if err != nil && len(c.volumes) > 0 && !owner.Has(state.FeatureCopiedVolumes) && api.AsError(err).Hint == "" {
		return api.AsError(err).WithHint("to send the volumes with the instance, the member %s needs release 0.6.0", owner.Name)
	}
	return err
}

// clone copies sources within their pools. The snapshots come last, because they need no lock on the instance.
func (c *copySource) clone(ctx context.Context, sources []storage.Source, targets []storage.Target) (round storage.Round, err error) {
	err = c.cloneInUse(ctx, sources, targets)
	c.release()
	if err != nil {
		return round, err
	}
	for n, source := range sources {
		if source.Volume.Kind != storage.KindSnapshot {
			continue
		}
		if err := c.cfg.Volumes.CloneVolume(ctx, source.Pool, source.Volume, targets[n].Volume); err != nil {
			return round, err
		}
	}
	root := targets[0]
	for from, to := range root.Snapshots {
		err := c.cfg.Volumes.CloneVolume(ctx, root.Pool, storage.SnapshotVolume(from), root.Volume.Snapshot(to))
		if errors.Is(err, api.NotFound) {
			round.Missing = append(round.Missing, from)
		} else if err != nil {
			return round, err
		}
	}
	return round, nil
}

// cloneInUse copies the sources that are no snapshots, at one moment.
func (c *copySource) cloneInUse(ctx context.Context, sources []storage.Source, targets []storage.Target) error {
	var from []storage.CaptureSource
	var to []storage.Volume
	for n := range sources {
		if sources[n].Volume.Kind == storage.KindSnapshot {
			continue
		}
		source := c.group.sources[n]
		if c.allowInconsistent && c.group.freezer() != nil {
			source.Exclude = func(context.Context) (func(), error) { return nil, errRunning(c.row) }
		}
		from, to = append(from, source), append(to, targets[n].Volume)
	}
	if len(from) == 0 {
		return nil
	}
	return c.cfg.Volumes.CopyVolumes(ctx, from, to, c.freezer())
}
