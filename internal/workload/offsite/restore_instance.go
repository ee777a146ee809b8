package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/instances/adapt"
)

// An instanceRestore is the plan for an instance and its volumes.
type instanceRestore struct {
	*restore
	// archive has the settings of the backup, whose devices name the volumes as they will be.
	archive adapt.Archive
	// first has the steps that create or fill volumes before the instance gets its data, and created the new volumes.
	first   []step
	created []entities.VolumeAt
	// pending has the devices whose volumes do not exist before those steps.
	pending []string
	// replaced has the existing volumes that are switched together with the root volume.
	replaced map[string]storage.Creator
}

// planInstance validates the restore of an instance with its volumes. It creates the instance, fills its record, or replaces its data.
func (r *restore) planInstance(ctx context.Context, view *raftstore.View) (string, step, error) {
	project, name := r.caller.Project, cmp.Or(r.post.Name, r.index.Instance.Name)
	url := (&state.Instance{Project: project, Name: name}).URL()
	existing, exists := view.InstanceNamed(project, name)
	if err := r.checkInstance(view.View, existing); err != nil {
		return "", nil, err
	}
	plan := &instanceRestore{restore: r, archive: r.newArchive(name), replaced: map[string]storage.Creator{}}
	for n := range r.index.Volumes {
		if err := plan.addVolume(ctx, view, &r.index.Volumes[n], existing); err != nil {
			return "", nil, err
		}
	}
	if !exists {
		run, err := plan.create(ctx, view)
		return url, run, err
	}
	if !view.LacksData(existing.ID) {
		run, err := plan.replace(view.View, existing)
		return url, run, err
	}
	if _, _, err := r.cfg.Instances.DraftRefill(view.View, existing, adapt.Archive{Instance: plan.archive.Instance}); err != nil {
		return "", nil, err
	}
	return url, runAll(append(plan.first, func(ctx context.Context) error {
		return r.cfg.Instances.Refill(ctx, existing.ID, plan.root(), r.caller.Requestor)
	})), nil
}

// checkInstance refuses a request that does not fit the instance of the requested name, which is nil if there is none.
func (r *restore) checkInstance(view *state.View, existing *state.Instance) error {
	if existing == nil {
		if original, ok := view.Instance(r.backup.SubjectID); ok && !r.post.Copy && original.Project == r.caller.Project {
			return api.Errorf(api.Conflict, "The instance of this backup exists under the name %q", original.Name).
				WithHint("restore it under that name, or restore a copy with --as NAME")
		}
		return nil
	}
	p, _ := view.SnapshotParent(existing.ID)
	switch {
	case r.post.Copy:
		return api.Errorf(api.Conflict, "The %s already exists", p).WithHint("choose another name for the copy")
	case !r.post.Replace && !view.LacksData(p.ID):
		return errExists(p)
	}
	return r.refuseOverrides(p.Name, p.Pool)
}

// newArchive returns the settings of the backup as those of an import. A copy gets no identity or address of its original.
func (r *restore) newArchive(name string) adapt.Archive {
	a := adapt.Archive{Instance: *r.index.Instance}
	a.Instance.Name = name
	a.Instance.Config = state.WithoutEmpty(a.Instance.Config)
	a.Instance.Devices = collect.MapValues(a.Instance.Devices, func(d api.ConfigMap) api.ConfigMap { return state.WithoutEmpty(d) })
	a.Pool = state.RootPool(state.RowDevices(a.Instance.ExpandedDevices))
	a.TargetPool, a.Config = r.post.Pool, r.post.Config
	a.Devices = collect.MapValues(r.post.Devices, func(device api.ConfigMap) map[string]string { return device })
	if !r.post.Copy {
		return a
	}
	maps.DeleteFunc(a.Instance.Config, func(key, _ string) bool {
		return strings.HasPrefix(key, "volatile.") && (strings.HasSuffix(key, ".hwaddr") || strings.HasPrefix(key, "volatile.uuid"))
	})
	for _, device := range a.Instance.Devices {
		if device["type"] == "nic" && (device["network"] != "" || device["nictype"] == "bridged") {
			maps.DeleteFunc(device, func(key, value string) bool {
				return key == "hwaddr" || (key == "ipv4.address" || key == "ipv6.address") && value != "none"
			})
		}
	}
	return a
}

// addVolume plans what happens to a volume of the backup. An existing volume that has data is replaced only with an instance that
// attaches it now: a detached one may have been set aside, or given to another instance. existing is nil for a new instance.
func (r *instanceRestore) addVolume(ctx context.Context, view *raftstore.View, from *indexVolume, existing *state.Instance) error {
	if !r.caller.mayAccess(from) {
		support.Warn(ctx, []string{fmt.Sprintf("the volume %+q belongs to the default project, and is not restored", from.Name)})
		return nil
	}
	at := entities.VolumeAt{Pool: from.Pool, Project: r.caller.Project, Name: from.Name}
	if existing == nil {
		at.Pool = cmp.Or(r.post.Pool, from.Pool)
	}
	if r.post.Copy {
		at.Name = r.archive.Instance.Name + "-" + from.Name
	}
	row, exists := findVolume(view.View, at.Project, r.cfg.Store.ID(), from.subject(), at.Pool)
	if !exists || r.post.Copy {
		create, err := r.planNewVolume(ctx, view, from, at, nil)
		r.first = append(r.first, func(ctx context.Context) error {
			err := create(ctx)
			if err == nil {
				r.created = append(r.created, at)
			}
			return err
		})
		r.pending = append(r.pending, r.attach(from, at.Pool, at.Name)...)
		return err
	}
	devices := r.attach(from, row.Pool, row.Name)
	replacesInstance := existing != nil && !view.LacksData(existing.ID)
	switch {
	case view.LacksData(row.ID):
		r.first = append(r.first, r.refillVolume(from, row))
		r.pending = append(r.pending, devices...)
	case replacesInstance && attaches(view.View, existing, row):
		r.replaced[row.ID] = r.volume(from)
	default:
		const format = "the volume %+q exists, and keeps its content; to replace that: incus backup restore --volume %s/%s"
		if existing == nil || replacesInstance {
			support.Warn(ctx, []string{fmt.Sprintf(format, row.Name, row.Pool, row.Name)})
		}
		return nil
	}
	return r.checkTarget(view.View, from, row)
}

func attaches(view *state.View, i *state.Instance, volume *state.Entity) bool {
	return slices.ContainsFunc(view.ReplicaVolumesOf(i), func(v state.ReplicaVolume) bool { return v.Parent == volume.ID })
}

// attach makes the devices that mounted a volume of the backup mount the volume with a pool and a name, and returns their names.
func (r *instanceRestore) attach(from *indexVolume, pool, name string) (devices []string) {
	for key, device := range r.index.Instance.ExpandedDevices {
		subdirectory, ok := from.isMountedBy(device)
		if !ok {
			continue
		}
		devices = append(devices, key)
		if pool != from.Pool || name != from.Name {
			source := path.Join(name, subdirectory)
			r.archive.Instance.Devices[key] = collect.Merge(device, map[string]string{"pool": pool, "source": source})
		}
	}
	return devices
}

func (r *instanceRestore) root() storage.Creator {
	return r.tree(r.archive.Instance.Name, rootTree, r.index.Subvolumes)
}

// withoutPending returns the archive without the devices whose volumes do not exist yet, so that the rest can be validated first.
func (r *instanceRestore) withoutPending() adapt.Archive {
	a := r.archive
	a.Instance.Devices, a.Devices = maps.Clone(a.Instance.Devices), maps.Clone(a.Devices)
	for _, name := range r.pending {
		a.Instance.Devices[name] = api.ConfigMap{"type": "none"}
		delete(a.Devices, name)
	}
	return a
}

// create plans a new instance. It is started if it ran and is no copy.
func (r *instanceRestore) create(ctx context.Context, view *raftstore.View) (step, error) {
	if r.post.Copy {
		support.Warn(ctx, r.detachOriginals())
	}
	draft := func(ctx context.Context, view *raftstore.View, a adapt.Archive) (*instances.Import, error) {
		plan, err := r.cfg.Instances.DraftImport(ctx, view, r.caller.Project, a)
		if err != nil || r.post.Copy {
			return plan, err
		}
		var lost []string
		plan.Addresses, lost = view.PlanAddresses(plan.Row, r.index.Addresses)
		plan.Warnings, plan.Start = append(plan.Warnings, lost...), r.index.Running
		return plan, nil
	}
	plan, err := draft(ctx, view, r.withoutPending())
	if err != nil {
		return nil, err
	}
	settings := api.ProfilePut{Config: plan.Row.Config, Devices: state.APIDevices(plan.Row.Devices)}
	support.Warn(ctx, schema.InstanceWarnings(api.ProfilePut{}, settings, view.NetworkTypes(r.caller.Project), view.PoolDriver))
	support.Warn(ctx, plan.Warnings)
	return r.afterVolumes(func(ctx context.Context, view *raftstore.View) error {
		plan, err := draft(ctx, view, r.archive)
		if err != nil {
			return err
		}
		return r.cfg.Instances.Import(ctx, plan, r.caller.Requestor, func() error { return r.root()(ctx, plan.Pool, plan.Volume) })
	}), nil
}

// detachOriginals removes from a copy the writable volumes that are not in the backup, so that it cannot change its original's data.
func (r *instanceRestore) detachOriginals() (warnings []string) {
	copied := collect.Set(r.pending)
	for name, device := range r.index.Instance.ExpandedDevices {
		readOnly, _ := api.ParseBool(device["readonly"])
		if state.IsVolumeDevice(device) && !copied[name] && !readOnly && r.archive.Devices[name] == nil {
			r.archive.Instance.Devices[name] = api.ConfigMap{"type": "none"}
			warnings = append(warnings, fmt.Sprintf("the copy lacks the disk %+.80q, whose volume is not restored with it", name))
		}
	}
	return warnings
}

// replace plans the replacement of an instance's data and, unless the request says otherwise, of its settings.
func (r *instanceRestore) replace(view *state.View, i *state.Instance) (step, error) {
	if _, err := r.settings(view, i, r.withoutPending()); err != nil {
		return nil, err
	}
	return r.afterVolumes(func(ctx context.Context, view *raftstore.View) error {
		settings, err := r.settings(view.View, i, r.archive)
		if err != nil {
			return err
		}
		source := fmt.Sprintf("backup %.8s", r.backup.ID)
		replacement := instances.Replacement{
			Source: source, Settings: settings, DiskOnly: r.post.DiskOnly, Root: r.root(), Volumes: r.replaced,
		}
		return r.cfg.Instances.Replace(ctx, i.ID, replacement, r.caller.Requestor)
	}), nil
}

// settings returns the settings in an archive as those of a snapshot of i. With DiskOnly, they need not be valid here.
func (r *instanceRestore) settings(view *state.View, i *state.Instance, a adapt.Archive) (*state.Snapshot, error) {
	from := a.Instance
	a.Snapshots = []api.InstanceSnapshot{{
		Name: fmt.Sprintf("backup-%.8s", r.backup.ID), Architecture: from.Architecture, Ephemeral: from.Ephemeral, Profiles: from.Profiles,
		Config: from.Config, Devices: from.Devices, ExpandedDevices: from.ExpandedDevices,
	}}
	snapshots, problems, err := r.cfg.Instances.DraftRefill(view, i, a)
	switch {
	case err != nil:
		return nil, err
	case len(problems) > 0 && !r.post.DiskOnly:
		return nil, api.Errorf(api.BadRequest, "The settings of the backup are not valid here: %s", problems[0])
	}
	return &snapshots[0], nil
}

// afterVolumes returns the step that gives the volumes their data, and then runs last. If that fails, it deletes the volumes that it has
// created, unless an instance uses them. After a crash they stay, and the next attempt uses them.
func (r *instanceRestore) afterVolumes(last func(context.Context, *raftstore.View) error) step {
	all := runAll(append(r.first, func(ctx context.Context) error {
		view, err := r.cfg.ReadWithin(ctx, storeTimeout)
		if err != nil {
			return err
		}
		return last(ctx, view)
	}))
	return func(ctx context.Context) error {
		err := all(ctx)
		if err == nil || errors.Is(err, api.OutcomeUnknown) {
			return err
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
		defer cancel()
		for _, at := range r.created {
			if view := r.cfg.Store.Local(); view.Cluster().Enabled {
				at.Target = view.MemberName(r.cfg.Store.ID())
			}
			if err := r.cfg.Entities.DeleteVolume(ctx, at, nil); err != nil && !errors.Is(err, api.InUse) {
				r.cfg.Log.Warn("cannot delete a volume of a failed restore", "volume", at.Name, "project", at.Project, "err", err)
			}
		}
		return err
	}
}
