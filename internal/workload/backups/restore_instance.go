package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/instances/adapt"
	"incusd/internal/workload/refill"
)

// An instanceRestore is the plan for an instance and its volumes.
type instanceRestore struct {
	*restore
	// existing is nil for a new instance.
	existing *state.Instance
	// keepsSettings says that the devices of the backup are not used, because the existing instance keeps its own.
	keepsSettings bool
	// archive has the settings of the backup. Its disk devices name the volumes as they were; see bind.
	archive adapt.Archive
	// disks has, by device name, the volume that each disk device is to mount.
	disks map[string]*mountedVolume
	// lacksDisk says that a disk was removed because its volume is gone, so the instance is not started.
	lacksDisk bool
	// first has the steps that create or fill volumes before the instance gets its data, and last those that follow.
	first, last []step
	// planned has the new volumes, and created the IDs of those that a failure deletes again.
	planned []entities.VolumeAt
	created []string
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
	plan := &instanceRestore{
		restore: r, existing: existing, keepsSettings: exists && (r.post.DiskOnly || view.LacksData(existing.ID)),
		archive: r.newArchive(name), disks: map[string]*mountedVolume{}, replaced: map[string]storage.Creator{},
	}
	if err := plan.addDisks(ctx, view); err != nil {
		return "", nil, err
	}
	if !exists {
		plan.followLoss(ctx, view.View)
	}
	plan.maskConflictingDisks(ctx, view.View)
	if !exists {
		run, err := plan.create(ctx, view)
		return url, run, err
	}
	write := plan.refill
	if !view.LacksData(existing.ID) {
		write = func(view *state.View) (step, error) { return plan.replace(ctx, view) }
	}
	run, err := write(view.View)
	return url, runAll(append([]step{run, r.recordOverwrite(existing.ID, r.backup.SubjectID)}, plan.last...)), err
}

// checkInstance refuses a request that does not fit the instance of the requested name, which is nil if there is none.
func (r *restore) checkInstance(view *state.View, existing *state.Instance) error {
	if existing == nil {
		if r.post.Overwrite != "" {
			return errOverwrittenIsGone()
		}
		if original, ok := view.FindByOrigin(r.caller.Project, r.backup.SubjectID); ok && !r.post.Copy {
			return api.Errorf(api.Conflict, "The instance of this backup exists under the name %q", original.Name).
				WithHint("restore it under that name, or restore a copy with --as NAME")
		}
		return nil
	}
	p, _ := view.Subject(existing.ID)
	switch {
	case r.post.Copy:
		return api.Errorf(api.Conflict, "The %s already exists", p).WithHint("choose another name for the copy")
	case existing.Phase == state.InstanceCreating:
		return api.Errorf(api.Conflict, "The %s is being created", p).WithHint("see incus operation list")
	case !mayWriteTo(view, existing, r.backup, r.post):
		return errNamesake(p)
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

// root returns the function that creates the root volume. It fails if the devices no longer name the volumes that they named in
// bound, because the instance would mount whichever volumes have those names by now.
func (r *instanceRestore) root(bound *state.View) storage.Creator {
	return func(ctx context.Context, p storage.Pool, v storage.Volume) error {
		if err := r.tree(r.archive.Instance.Name, rootTree, r.index.Subvolumes)(ctx, p, v); err != nil {
			return err
		}
		now, err := r.cfg.ReadWithin(ctx, storeTimeout)
		if err != nil {
			return err
		}
		return r.checkBound(bound, now.View)
	}
}

// create plans a new instance. It is started if it ran, has all its disks, and is no copy.
func (r *instanceRestore) create(ctx context.Context, view *raftstore.View) (step, error) {
	ran := r.index.Running
	loss, isLost := view.LossFor(r.caller.Project, r.backup.SubjectID)
	if isLost && loss.Instance != nil {
		ran = loss.Instance.Running
	}
	if !r.post.Copy && (isLost || isAfterState(view.View, r.backup)) { // instances that were lost together share their volumes again
		r.archive.SharedDisks = slices.Collect(maps.Keys(r.disks))
	}
	draft := func(ctx context.Context, view *raftstore.View) (*instances.Import, error) {
		archive := r.bind(view.View)
		if !r.post.Copy {
			archive.Attached = r.keptNetworks(view.View)
		}
		plan, err := r.cfg.Instances.DraftImport(ctx, view, r.caller.Project, archive, r.caller.Requestor)
		if err != nil || r.post.Copy {
			return plan, err
		}
		plan.Attached = archive.Attached
		if isLost || !r.caller.Restricted {
			keepRelays(view.View, plan)
		}
		var lost []string
		plan.Addresses, lost = view.PlanAddresses(plan.Row, r.index.Addresses)
		plan.Warnings, plan.Start = append(plan.Warnings, lost...), ran && !r.lacksDisk
		return plan, nil
	}
	plan, err := draft(ctx, view)
	if err != nil {
		return nil, err
	}
	settings := api.ProfilePut{Config: plan.Row.Config, Devices: state.APIDevices(plan.Row.Devices)}
	support.Warn(ctx, schema.InstanceWarnings(api.ProfilePut{}, settings, view.NetworkTypes(r.caller.Project), view.PoolDriver))
	support.Warn(ctx, plan.Warnings)
	return r.afterVolumes(func(ctx context.Context, view *raftstore.View) error {
		plan, err := draft(ctx, view)
		if err != nil {
			return err
		}
		return r.cfg.Instances.Import(ctx, plan, r.caller.Requestor, func() error {
			if err := r.recordOrigin(ctx, plan.Row.ID, r.backup.SubjectID); err != nil {
				return err
			}
			return r.root(view.View)(ctx, plan.Pool, plan.Volume)
		})
	}), nil
}

// keptNetworks returns the isolated networks of other projects on which the restored instance stays. A tenant cannot use the backup
// of a deleted instance to return to a network that its project has left.
func (r *instanceRestore) keptNetworks(view *state.View) []string {
	project := r.caller.Project
	if r.backup.Project != project {
		return nil
	}
	networks := view.ForeignNetworks(project, state.RowDevices(r.index.Instance.ExpandedDevices))
	if _, isLost := view.LossFor(r.caller.Project, r.backup.SubjectID); isLost || !r.caller.Restricted {
		return networks
	}
	return collect.Filter(networks, func(name string) bool { return len(view.ForeignAttachments(project)[name]) > 0 })
}

// keepRelays lets a restored instance have the proxy devices that a new one could not, and warns of each.
func keepRelays(view *state.View, plan *instances.Import) {
	for _, b := range view.RelayBypasses(plan.Row) {
		if view.Has(state.FeatureRelayCheck) && !slices.Contains(plan.Relays, b.Device) {
			cause, next := b.Describe(plan.Row)
			plan.Relays, plan.Warnings = append(plan.Relays, b.Device), append(plan.Warnings, cause+"; "+next)
		}
	}
}

// refill plans the filling of a record without data.
func (r *instanceRestore) refill(view *state.View) (step, error) {
	if _, _, err := r.cfg.Instances.DraftRefill(view, r.existing, adapt.Archive{Instance: r.archive.Instance}); err != nil {
		return nil, err
	}
	return runAll(append(r.first, func(ctx context.Context) error {
		return r.cfg.Instances.Refill(ctx, r.existing.ID, refill.Content{Create: r.root(view)}, r.caller.Requestor)
	})), nil
}

// replace plans the replacement of an instance's data and, unless the request says otherwise, of its settings.
func (r *instanceRestore) replace(ctx context.Context, view *state.View) (step, error) {
	with, err := r.replacement(view)
	if err != nil {
		return nil, err
	}
	if err := r.cfg.Instances.CheckReplace(ctx, view, r.existing, with); err != nil {
		return nil, err
	}
	return r.afterVolumes(func(ctx context.Context, view *raftstore.View) error {
		with, err := r.replacement(view.View)
		if err != nil {
			return err
		}
		return r.cfg.Instances.Replace(ctx, r.existing.ID, with, r.caller.Requestor)
	}), nil
}

// replacement returns the content of the backup for the existing instance, with the names that the volumes have in a view.
func (r *instanceRestore) replacement(view *state.View) (instances.Replacement, error) {
	settings, err := r.settings(view, r.existing, r.bind(view))
	return instances.Replacement{
		Source: fmt.Sprintf("backup %.8s", r.backup.ID), Settings: settings, DiskOnly: r.post.DiskOnly, Root: r.root(view),
		Volumes: r.replaced, OverwriteShared: r.post.Overwrite != "",
	}, err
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
		if err := r.checkBound(view.View, view.View); err != nil {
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
		for _, id := range r.created {
			row, ok := r.cfg.Store.Local().Entity(id)
			if !ok {
				continue
			}
			if err := r.cfg.Entities.DeleteVolumeRow(ctx, row); err != nil && !errors.Is(err, api.InUse) {
				r.cfg.Log.Warn("cannot delete a volume of a failed restore", "volume", row.Name, "project", row.Project, "err", err)
			}
		}
		return err
	}
}
