package remotecopy

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/instances/adapt"
)

// PrepareReceiveInstance prepares to create an instance on this member or, if existing is not nil, to refresh that one.
// It adds its warnings to ctx.
func (s *Service) PrepareReceiveInstance(ctx context.Context, view *raftstore.View, project string, existing *state.Instance, post api.InstancesPost, by *api.EventRequestor) (Task, error) {
	if err := checkPost(post, existing); err != nil {
		return Task{}, err
	}
	if post.Profiles == nil {
		post.Profiles = []string{api.DefaultProfile}
	}
	r := instanceReceiver{s, project, existing, post, by}
	if existing != nil {
		return s.task(view.View, project, roleTarget, api.InstanceContainer, r.refresh), s.cfg.Instances.CheckRefresh(existing)
	}
	plan, err := r.draft(ctx, view, &offer{Instance: &api.Instance{InstancePut: post.InstancePut}})
	if err != nil {
		return Task{}, err
	}
	support.Warn(ctx, plan.Warnings)
	return s.task(view.View, project, roleTarget, api.InstanceContainer, r.create), nil
}

func checkPost(post api.InstancesPost, existing *state.Instance) error {
	switch {
	case post.Type != "" && post.Type != api.InstanceContainer:
		return api.Errorf(api.NotImplemented, "Instance type %.40q is not supported on this server: it runs containers only", post.Type)
	case post.Architecture == "":
		return api.Errorf(api.BadRequest, "An architecture must be specified in migration requests")
	case post.InstanceType != "":
		return api.Errorf(api.BadRequest, "A migration request cannot have an instance_type").WithHint("set limits.cpu and limits.memory")
	case post.Start && existing != nil:
		return api.Errorf(api.BadRequest, "A refresh cannot start the instance").WithHint("start it afterwards")
	}
	return nil
}

// An instanceReceiver is the target of an instance.
type instanceReceiver struct {
	*Service
	project  string
	existing *state.Instance
	post     api.InstancesPost
	by       *api.EventRequestor
}

// await returns the offer, and a view that is not older.
func (r instanceReceiver) await(ctx context.Context, session *session) (*offer, *raftstore.View, error) {
	o, err := session.awaitOffer(ctx)
	if err != nil {
		return nil, nil, err
	}
	if r.post.Source.InstanceOnly {
		o.omitSnapshots()
	}
	architecture, _ := api.Architecture(r.post.Architecture)
	if r.existing != nil {
		architecture = r.existing.Architecture
	}
	if o.Instance.Architecture != architecture {
		return nil, nil, api.Errorf(api.BadRequest, "The source's architecture is %.40q, and the copy's %q", o.Instance.Architecture, architecture)
	}
	view, err := r.cfg.Store.Read(ctx)
	return o, view, err
}

func (r instanceReceiver) create(ctx context.Context, session *session) error {
	o, view, err := r.await(ctx, session)
	if err != nil {
		return err
	}
	if err := session.recognizeMove(o, r.post); err != nil {
		return err
	}
	plan, err := r.draft(ctx, view, o)
	if err != nil {
		return err
	}
	var disks []string
	if session.targetIntent == api.IntentMove {
		disks = inheritedDisks(view.View, plan.Row, o, r.post.Source.SharedDisks)
	}
	if err := r.compareVolumes(ctx, session, view.View, plan.Row, disks); err != nil {
		return err
	}
	target := storage.Target{Pool: plan.Pool, Volume: plan.Volume, Snapshots: o.copies(plan.Snapshots)}
	return r.cfg.Instances.Import(ctx, plan, r.by, func() error {
		_, err := r.receive(ctx, session, target)
		return err
	})
}

func (r instanceReceiver) refresh(ctx context.Context, session *session) error {
	o, view, err := r.await(ctx, session)
	if err != nil {
		return err
	}
	if err := r.compareVolumes(ctx, session, view.View, r.existing, nil); err != nil {
		return err
	}
	a := r.archive(view.View, o)
	a.TargetPool = view.RootPoolOf(r.existing)
	drafts, _, err := r.cfg.Instances.DraftSnapshots(view.View, r.existing, a)
	if err != nil {
		return err
	}
	_, devices := view.Expand(&state.Instance{Project: r.project, Profiles: o.Instance.Profiles, Devices: state.RowDevices(o.Instance.Devices)})
	return r.cfg.Instances.Refresh(ctx, r.existing.ID, instances.Origin{
		ID: o.ID, Config: r.post.Config, Settings: r.post.InstancePut, Snapshots: o.originals(drafts),
		SharedDisks: r.post.Source.SharedDisks, Devices: devices,
		WithoutSnapshots: r.post.Source.InstanceOnly, ExcludeOlder: r.post.Source.RefreshExcludeOlder,
		Receive: func(ctx context.Context, target storage.Target) (storage.Round, error) {
			return r.receive(ctx, session, target)
		},
	}, r.by)
}

// draft validates a new instance and the offered snapshots like those of an archive.
func (r instanceReceiver) draft(ctx context.Context, view *raftstore.View, o *offer) (*instances.Import, error) {
	plan, err := r.cfg.Instances.DraftImport(ctx, view, r.project, r.archive(view.View, o), r.by)
	if err != nil {
		return nil, err
	}
	const groupKey, templateKey = "volatile.cluster.group", "volatile.apply_template"
	if group := r.post.Config[groupKey]; group != "" {
		plan.Row.Config[groupKey] = group
	}
	plan.Row.Config[templateKey], plan.Start = cmp.Or(plan.Row.Config[templateKey], "copy"), r.post.Start
	return plan, nil
}

// archive combines the request with the offer. A request that repeats the source's UUID is a move, which also keeps the
// instance's dates and its snapshots' identity.
func (r instanceReceiver) archive(view *state.View, o *offer) adapt.Archive {
	put, source := r.post.InstancePut, o.Instance
	a := adapt.Archive{Instance: api.Instance{InstancePut: put, Name: r.post.Name}, Snapshots: o.InstanceSnapshots, Overrides: overrides(source.InstancePut, put)}
	row := &state.Instance{Project: r.project, Profiles: put.Profiles, Devices: state.RowDevices(put.Devices)}
	a.TargetPool, a.SharedDisks = view.RootPoolOf(row), r.post.Source.SharedDisks

	isMove := put.Config["volatile.uuid"] != "" && put.Config["volatile.uuid"] == source.Config["volatile.uuid"]
	if isMove {
		a.Instance.CreatedAt, a.Instance.LastUsedAt = source.CreatedAt, source.LastUsedAt
	}
	isMissing := func(profile string) bool {
		_, ok := view.Profile(view.Owner(r.project, state.ProjectFeatureProfiles), profile)
		return !ok
	}
	for n := range a.Snapshots {
		snap := &a.Snapshots[n]
		if !slices.Equal(source.Profiles, put.Profiles) && slices.ContainsFunc(snap.Profiles, isMissing) {
			snap.Profiles = put.Profiles
		}
		if !isMove {
			base := snap.Config["volatile.base_image"]
			snap.Config = state.WithoutVolatile(snap.Config)
			snap.Config["volatile.base_image"], snap.Config["volatile.apply_template"] = base, "copy"
		}
	}
	return a
}

// overrides returns the user's changes to the source's settings. A snapshot gets them if it is not valid here otherwise.
func overrides(source, requested api.InstancePut) adapt.Overrides {
	o := adapt.Overrides{Config: collect.Changes(source.Config, requested.Config), Devices: map[string]map[string]string{}}
	maps.DeleteFunc(o.Config, func(key, _ string) bool { return state.IsVolatile(key) })
	for name, device := range requested.Devices {
		changed := collect.Changes(source.Devices[name], device)
		if device["type"] == "disk" && device["path"] == "/" { // adapt places the root disk
			maps.DeleteFunc(changed, func(key, _ string) bool { return key == "type" || key == "path" || key == "pool" })
		}
		if len(changed) > 0 {
			o.Devices[name] = changed
		}
	}
	return o
}
