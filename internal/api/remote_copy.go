package api

import (
	"cmp"
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/placement"
	"incusd/internal/workload/volumes"
)

// A migrationBody has the fields that tell a copy to another cluster from a move within this one.
type migrationBody struct {
	api.RemoteCopyPost
	Pool     string            `json:"pool"`
	Project  string            `json:"project"`
	Config   map[string]unread `json:"config"`
	Devices  map[string]unread `json:"devices"`
	Profiles []string          `json:"profiles"`
	Source   struct {
		Location string `json:"location"`
	} `json:"source"`
}

func (b migrationBody) hasTarget() bool {
	return b.Target != nil && (b.Target.Operation != "" || b.Target.Certificate != "" || len(b.Target.Secrets) > 0)
}

// sendsInstance reports whether a POST to an instance or its snapshot is a copy to another cluster.
func sendsInstance(c *call) bool {
	b := peekBody[migrationBody](c)
	inPlace := c.param("target") == "" && b.Pool == "" && b.Project == "" && len(b.Config)+len(b.Devices)+len(b.Profiles) == 0
	return b.hasTarget() || b.Migration && (c.name("snapshot") != "" || inPlace)
}

// sendsVolume is sendsInstance for a volume. Clients repeat its pool in the body, and name its member with target=.
func sendsVolume(c *call) bool {
	b := peekBody[migrationBody](c)
	inPlace := (b.Source.Location == "" || b.Source.Location == unclusteredName) && cmp.Or(b.Pool, c.name("name")) == c.name("name") && b.Project == ""
	return b.hasTarget() || b.Migration && (c.name("snapshot") != "" || inPlace)
}

// sendsToRemote reports whether a POST to an object is a copy to another cluster.
func sendsToRemote(route *Route, c *call) bool {
	return route.owned() == ownInstances && sendsInstance(c) || route.owned() == state.ProjectFeatureVolumes && sendsVolume(c)
}

// orSendInstance wraps the handler of a POST to an instance or its snapshot.
func orSendInstance(local handler) handler {
	return func(s *Server, c *call) (reply, error) {
		if sendsInstance(c) {
			return confirmed(forwardToOwner(quorumOrLocal((*Server).instanceToRemote)))(s, c)
		}
		return local(s, c)
	}
}

// orSendVolume wraps the handler of a POST to a volume or its snapshot.
func orSendVolume(local handler) handler {
	return func(s *Server, c *call) (reply, error) {
		if sendsVolume(c) {
			return confirmed(forwardToHome((*Server).volumeToRemote))(s, c)
		}
		return local(s, c)
	}
}

// instanceToRemote sends an instance or its snapshot to another cluster.
func (s *Server) instanceToRemote(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	post, err := rereadBody[api.RemoteCopyPost](c)
	if err != nil {
		return reply{}, err
	}
	r := remoteOperation{project: i.Project, description: "Migrating instance", resources: map[string][]string{"instances": {i.URL()}}, peer: post.Target}
	var snap *state.Snapshot
	if name := c.name("snapshot"); name != "" {
		if snap, err = findSnapshot(view, i, name); err != nil {
			return reply{}, err
		}
		r.description, r.resources[snapshotResource] = "Transferring snapshot", []string{view.SnapshotURL(snap)}
	}
	task, err := s.cfg.RemoteCopies.PrepareSendInstance(view.View, i, snap, post)
	if err != nil {
		return reply{}, err
	}
	return s.runRemote(c, view, r, task)
}

// volumeToRemote sends a custom volume or its snapshot to another cluster.
func (s *Server) volumeToRemote(c *call, view *raftstore.View, row *state.Entity) (reply, error) {
	post, err := rereadBody[api.RemoteCopyPost](c)
	if err != nil {
		return reply{}, err
	}
	var snap *state.Snapshot
	if name := c.name("snapshot"); name != "" {
		if snap, err = volumes.FindSnapshot(view.View, row, name); err != nil {
			return reply{}, err
		}
	}
	task, err := s.cfg.RemoteCopies.PrepareSendVolume(view.View, row, snap, post)
	if err != nil {
		return reply{}, err
	}
	return s.runRemote(c, view, c.remoteVolumeOperation("Migrating storage volume", row.Pool, row.Name, post.Target), task)
}

func (c *call) remoteVolumeOperation(description, pool, name string, peer *api.RemoteOperation) remoteOperation {
	return remoteOperation{
		project: cmp.Or(c.param("project"), defaultName), description: description, resources: map[string][]string{"storage_volumes": {c.volumeURL(pool, name)}}, peer: peer,
	}
}

// peerInMode returns the operation that a target connects to; nil if the source connects.
func peerInMode(mode string, source api.RemoteOperation) (*api.RemoteOperation, error) {
	switch mode {
	case api.ModePull:
		return &source, nil
	case api.ModePush:
		return nil, nil
	}
	return nil, api.Errorf(api.NotImplemented, "Mode %.40q not implemented", mode).WithHint("set source.mode to pull or push")
}

// instanceFromRemote creates or refreshes an instance from another cluster: POST /1.0/instances with a source of the type
// "migration". The owner of an existing copy handles the request, or else the member that placement chooses.
func (s *Server) instanceFromRemote(c *call, view *raftstore.View, project string, post api.InstancesPost) (reply, error) {
	peer, err := peerInMode(post.Source.Mode, api.RemoteOperation{Operation: post.Source.Operation, Certificate: post.Source.Certificate, Secrets: post.Source.Secrets})
	if err != nil {
		return reply{}, err
	}
	delete(post.Config, "volatile.cluster.group") // a group of the other cluster
	var m *state.Member
	launch := launchOf(view, project, post, nil)
	existing, ok := view.InstanceNamed(project, post.Name)
	if ok && post.Source.Refresh {
		m, err = s.remoteOwner(c, view, existing)
	} else {
		existing = nil
		if m, err = s.placeLaunch(c, view, launch); err == nil && m != nil {
			err = s.checkComparesVolumes(m, post)
		}
	}
	if err != nil || m != nil {
		return s.forward(c, m), err
	}
	post.Name, post.Config = launch.Instance.Name, placement.RecordTarget(post.Config, c.param("target"))
	warnAboutInstance(c, view, project, api.InstancePut{}, post.InstancePut)
	r := remoteOperation{
		project: project, description: "Creating instance", resources: map[string][]string{"instances": {launch.Instance.URL()}}, peer: peer,
		release: func(ctx context.Context) { s.cfg.Placement.Release(ctx, launch.Instance) },
	}
	var rep reply
	task, err := s.cfg.RemoteCopies.PrepareReceiveInstance(c.Context(), view, project, existing, post, c.caller.requestor())
	if err == nil {
		rep, err = s.runRemote(c, view, r, task)
	}
	if err != nil {
		r.release(c.Context())
	}
	return rep, err
}

// checkComparesVolumes refuses to forward a move from another cluster to a member that might attach an old or unrelated volume.
func (s *Server) checkComparesVolumes(m *state.Member, post api.InstancesPost) error {
	if isMove := post.Config["volatile.uuid"] != ""; !isMove || s.guardsVolumes(m) {
		return nil
	}
	for name, disk := range post.Devices {
		if state.IsWritableVolumeDevice(disk) && !slices.Contains(post.Source.SharedDisks, name) {
			return api.Errorf(api.UpgradeUnfinished, "The member %q may run a release that does not compare the volumes of a move", m.Name).
				WithHint("finish the upgrade, or use the target's volume as it is, with -d %s,source=%s", name, disk["source"])
		}
	}
	return nil
}

// volumeFromRemote is instanceFromRemote for a custom volume.
func (s *Server) volumeFromRemote(c *call, view *raftstore.View, at entities.VolumeAt, post api.StorageVolumesPost) (reply, error) {
	body, err := rereadBody[volumeCopyBody](c)
	if err != nil {
		return reply{}, err
	}
	source := body.Source
	peer, err := peerInMode(source.Mode, api.RemoteOperation{Operation: source.Operation, Certificate: source.Certificate, Secrets: source.Secrets})
	if err != nil {
		return reply{}, err
	}
	existing, home, err := s.copyDestination(c, view, &at, source.Refresh)
	if err != nil || home != nil {
		return s.forward(c, home), err
	}
	c.caller.record.HasSteps()
	task, err := s.cfg.RemoteCopies.PrepareReceiveVolume(c.Context(), view, at, existing, post, source, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return s.runRemote(c, view, c.remoteVolumeOperation("Creating storage volume", at.Pool, at.Name, peer), task)
}
