package api

import (
	"context"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// snapshotResource is the kind of an operation's resources that has the URL of an instance snapshot.
const snapshotResource = "instances_snapshots"

func instanceSnapshotTag(snap api.InstanceSnapshot) any { return []any{snap.ExpiresAt} }

// withSnapshots adds an instance's snapshots to its full object or, if the request asks for that, only their number.
func withSnapshots(c *call, view *state.View, i *state.Instance, full api.InstanceFull) api.InstanceFull {
	if c.param("snapshots") == "count" {
		full.SnapshotCount = view.SnapshotCount(i.ID)
	} else {
		full.Snapshots = instances.ShowSnapshots(view, i)
	}
	return full
}

func findSnapshot(view *raftstore.View, i *state.Instance, name string) (*state.Snapshot, error) {
	snap, ok := view.SnapshotNamed(i.ID, name)
	if !ok {
		return nil, unlessStale(view, api.Errorf(api.NotFound, "Instance snapshot not found").WithHint("see incus snapshot list %s", i.Name))
	}
	return snap, nil
}

// instanceSnapshotsGet lists the snapshots of an instance, oldest first: GET /1.0/instances/NAME/snapshots.
func (s *Server) instanceSnapshotsGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	parent, _ := view.Subject(i.ID)
	return listed(c, view, view.Snapshots(i.ID), func(snap *state.Snapshot) string { return parent.SnapshotURL(snap.Name) },
		func(snap *state.Snapshot) api.InstanceSnapshot {
			return instances.ShowSnapshotWithVolumes(view.View, i, snap)
		})
}

// andSnapshot also passes the snapshot that the path names.
func andSnapshot(handle func(*Server, *call, *raftstore.View, *state.Instance, *state.Snapshot) (reply, error)) instanceHandler {
	return func(s *Server, c *call, view *raftstore.View, i *state.Instance) (reply, error) {
		snap, err := findSnapshot(view, i, c.name("snapshot"))
		if err != nil {
			return reply{}, err
		}
		return handle(s, c, view, i, snap)
	}
}

// instanceSnapshotGet shows a snapshot: GET /1.0/instances/NAME/snapshots/SNAPSHOT. Only the owner knows its size; while that
// is offline, any member answers without it.
func (s *Server) instanceSnapshotGet(c *call, view *raftstore.View, i *state.Instance, snap *state.Snapshot) (reply, error) {
	shown := instances.ShowSnapshotWithVolumes(view.View, i, snap)
	if i.MemberID == s.cfg.Store.ID() {
		shown.Size = s.cfg.Instances.Snapshots.Size(c.Context(), snap)
	} else if m, err := s.remoteOwner(c, view, i); err == nil && m != nil && !m.Offline && view.HasQuorum() {
		return s.forward(c, m), nil
	}
	return ok(view, shown).tag(instanceSnapshotTag(shown)), nil
}

// instanceSnapshotsPost takes a snapshot: POST /1.0/instances/NAME/snapshots.
func (s *Server) instanceSnapshotsPost(c *call, view *raftstore.View, i *state.Instance, post api.InstanceSnapshotsPost) (reply, error) {
	return s.createSnapshot(c, view, i, post, false)
}

// instanceSnapshotsWithVolumesPost also takes the attached custom volumes: POST /1.0/instances/NAME/snapshots-with-volumes. It is
// a route because Incus would ignore a field.
func (s *Server) instanceSnapshotsWithVolumesPost(c *call, view *raftstore.View, i *state.Instance,
	post api.InstanceSnapshotsPost) (reply, error) {
	return s.createSnapshot(c, view, i, post, true)
}

func (s *Server) createSnapshot(c *call, view *raftstore.View, i *state.Instance, post api.InstanceSnapshotsPost,
	withVolumes bool) (reply, error) {
	name, task, err := s.cfg.Instances.Snapshots.PrepareCreate(view.View, i, post, withVolumes, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	parent, _ := view.Subject(i.ID)
	return s.runSnapshotOperation("Snapshotting instance", i, parent.SnapshotURL(name), func(ctx context.Context, op *operations.Op) error {
		name, err := task(ctx)
		if err == nil {
			op.SetResource(snapshotResource, parent.SnapshotURL(name))
		}
		return err
	})
}

// instanceSnapshotPut changes the expiry of a snapshot: PUT and PATCH /1.0/instances/NAME/snapshots/SNAPSHOT.
func (s *Server) instanceSnapshotPut(c *call, view *raftstore.View, i *state.Instance, snap *state.Snapshot) (reply, error) {
	edit, err := change(c, func(shown api.InstanceSnapshot) api.InstanceSnapshotPut { return shown.InstanceSnapshotPut }, instanceSnapshotTag)
	if err != nil {
		return reply{}, err
	}
	put, err := edit(instances.ShowSnapshot(view.View, i, snap))
	if err != nil {
		return reply{}, err
	}
	by := c.caller.requestor()
	return s.runSnapshotOperation("Updating snapshot", i, view.SnapshotURL(snap), func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Snapshots.SetExpiry(ctx, snap, put.ExpiresAt, by)
	})
}

// instanceSnapshotPost renames a snapshot: POST /1.0/instances/NAME/snapshots/SNAPSHOT.
func (s *Server) instanceSnapshotPost(c *call, view *raftstore.View, i *state.Instance, snap *state.Snapshot) (reply, error) {
	post, err := decode[api.InstanceSnapshotPost](c)
	if err != nil {
		return reply{}, err
	}
	if err := api.ValidateSnapshotName(post.Name); err != nil {
		return reply{}, err
	}
	if _, taken := view.SnapshotNamed(i.ID, post.Name); taken {
		return reply{}, api.Errorf(api.Conflict, "Name '%s/%s' already in use", i.Name, post.Name).WithHint("choose another name, or rename that snapshot first")
	}
	by := c.caller.requestor()
	return s.runSnapshotOperation("Renaming snapshot", i, view.SnapshotURL(snap), func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Snapshots.Rename(ctx, snap, post.Name, by)
	})
}

// instanceSnapshotDelete deletes a snapshot: DELETE /1.0/instances/NAME/snapshots/SNAPSHOT.
func (s *Server) instanceSnapshotDelete(c *call, view *raftstore.View, i *state.Instance, snap *state.Snapshot) (reply, error) {
	by := c.caller.requestor()
	return s.runSnapshotOperation("Deleting snapshot", i, view.SnapshotURL(snap), func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Snapshots.Delete(ctx, view.View, snap, by)
	})
}

// instanceRestore restores a snapshot: PUT /1.0/instances/NAME with the field restore.
func (s *Server) instanceRestore(c *call, view *raftstore.View, i *state.Instance, put api.InstancePut) (reply, error) {
	if err := c.ifMatch(instanceTag(instances.Show(view.View, i, nil))); err != nil {
		return reply{}, err
	}
	task, err := s.cfg.Instances.Snapshots.PrepareRestore(c.Context(), view.View, i, put, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return s.runTask("Restoring snapshot", task, i)
}

func (s *Server) runSnapshotOperation(description string, i *state.Instance, snapshotURL string, run func(context.Context, *operations.Op) error) (reply, error) {
	return begun(s.cfg.Operations.RunIn(i.Project, description, map[string][]string{"instances": {i.URL()}, snapshotResource: {snapshotURL}}, false, run))
}
