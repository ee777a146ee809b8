package api

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/transferconn"
)

// peek decodes the body of a request, and reports whether that has succeeded. The body can be read again afterwards.
func peek[T any](c *call) (body T, ok bool) {
	body, err := rereadBody[T](c)
	return body, err == nil
}

// instanceCopy copies an instance. The member that placement chooses handles the request.
func (s *Server) instanceCopy(c *call, view *raftstore.View, project string, post api.InstancesPost) (reply, error) {
	from, snap, err := s.copySource(c, view, project, post)
	if err != nil {
		return reply{}, err
	}
	if existing, ok := view.InstanceNamed(project, post.Name); ok && post.Source.Refresh {
		return s.instanceRefresh(c, view, from, existing, post)
	}
	launch := launchOf(view, project, post, from)
	m, err := s.placeLaunch(c, view, launch)
	if err != nil || m != nil {
		return s.forwardCopy(c, m, from, post, err)
	}
	post.Name = launch.Instance.Name
	warnAboutInstance(c, view, project, instances.Show(view.View, from, nil).InstancePut, post.InstancePut)
	name, task, err := s.cfg.Instances.PrepareCopy(c.Context(), view, from, snap, project, post, c.caller.requestor())
	if err == nil {
		task = s.queuedCopy(project, task)
	}
	task = s.releasing(c, launch, task)
	if err != nil {
		return reply{}, err
	}
	return s.runTransfer(c, "Creating instance", task, &state.Instance{Project: project, Name: name}, from)
}

// instanceRefresh copies an instance over an existing one, whose owner handles the request.
func (s *Server) instanceRefresh(c *call, view *raftstore.View, from, i *state.Instance, post api.InstancesPost) (reply, error) {
	if m, err := s.remoteOwner(c, view, i); err != nil || m != nil {
		return s.forwardCopy(c, m, from, post, err)
	}
	task, err := s.cfg.Instances.PrepareRefresh(from, i, post, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return s.runTransfer(c, "Creating instance", s.queuedCopy(i.Project, task), i, from)
}

// forwardCopy forwards a copy or a refresh to a member, unless err is set, or the member might let the copy write to its source's volumes.
func (s *Server) forwardCopy(c *call, m *state.Member, from *state.Instance, post api.InstancesPost, err error) (reply, error) {
	if err != nil || s.guardsVolumes(m) {
		return s.forward(c, m), err
	}
	for name, disk := range from.Devices {
		if requested, ok := post.Devices[name]; ok {
			disk = requested
		}
		if state.IsWritableVolumeDevice(disk) && !slices.Contains(post.Source.SharedDisks, name) {
			return reply{}, api.Errorf(api.UpgradeUnfinished, "The member %q may run a release that shares the volumes of a copy", m.Name).
				WithHint("finish the upgrade, run the command on that member once it is upgraded, or add --share-volumes")
		}
	}
	return s.forward(c, m), nil
}

// guardsVolumes reports whether a member is known to keep a new instance off volumes that are not meant for it.
func (s *Server) guardsVolumes(m *state.Member) bool {
	return m.Has(state.FeatureCopiedVolumes) || s.cfg.Store.BuildKnows(m.ID) >= int(state.FeatureCopiedVolumes)
}

// copySource returns the source instance of a copy into a project. For a snapshot, the instance has that one's settings.
func (s *Server) copySource(c *call, view *raftstore.View, project string, post api.InstancesPost) (*state.Instance, *state.Snapshot, error) {
	source := post.Source
	project = cmp.Or(source.Project, project)
	name, snapshot, isSnapshot := strings.Cut(source.Source, "/")
	switch {
	case source.Source == "":
		return nil, nil, api.Errorf(api.BadRequest, "Must specify a source instance")
	case source.Refresh && isSnapshot:
		return nil, nil, api.Errorf(api.BadRequest, "A copy can be refreshed only from an instance, not from a snapshot")
	case source.Refresh && post.Name == "":
		return nil, nil, api.Errorf(api.BadRequest, "Refreshing a copy requires the name of the target instance")
	}
	if err := c.caller.mayUse(project); err != nil {
		return nil, nil, err
	}
	from, there := view.InstanceNamed(project, name)
	if !there {
		return nil, nil, unlessStale(view, api.Errorf(api.NotFound, "Failed to fetch instance %q in project %q: Instance not found", name, project).WithHint("see incus list"))
	}
	if m, ok := view.Member(from.MemberID); ok && m.Offline {
		return nil, nil, api.Errorf(api.MemberOffline, "Cluster member %q is offline and holds the root volume of %s", m.Name, from.Name)
	}
	if !isSnapshot {
		return from, nil, nil
	}
	snap, err := findSnapshot(view, from, snapshot)
	if err != nil {
		return nil, nil, err
	}
	return snap.Of(from), snap, nil
}

// instanceSend is the sending end of a copy to another member: POST /internal/instances/copy/ID.
func (s *Server) instanceSend(c *call, req transferconn.CopyRequest) (reply, error) {
	return s.asWork("Sending a copy", s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error {
		return s.cfg.Instances.Serve(ctx, conn, c.name("id"), req, true, nil)
	})), nil
}
