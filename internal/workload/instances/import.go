package instances

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances/adapt"
	"incusd/internal/workload/instances/validate"
)

// maxProblems bounds the snapshots that the warnings of an import name.
const maxProblems = 3

// An Import is a validated instance from an archive or from another cluster.
type Import struct {
	Row *state.Instance
	// Snapshots correspond to those of the archive. The caller may change their times.
	Snapshots []state.Snapshot
	Pool      storage.Pool
	Volume    storage.Volume
	// Warnings say how the instance differs from the archive.
	Warnings []string
	// Start may be set to start the instance once it is complete.
	Start bool
	// Addresses may be set to the overlay addresses that the instance keeps; see state.InstanceCreate.
	Addresses map[string][]string
	// Attached may be set to the networks of other projects on which the instance stays; see state.InstanceCreate.
	Attached []string
	// Relays may be set to the proxy devices that keep bypassing an ACL; see state.InstanceCreate.
	Relays []string

	// sharedDisks names the disks that may mount the volumes of other instances.
	sharedDisks []string
	// formerDevices are the expanded devices of Row without the paths that the request has set.
	formerDevices map[string]map[string]string
}

// DraftImport validates the instance in an archive like a new instance on this member. It changes nothing. Its error
// lists everything that is missing.
func (s *Service) DraftImport(ctx context.Context, view *raftstore.View, project string, a adapt.Archive, by *api.EventRequestor) (*Import, error) {
	target := adapt.NewTarget(view.View, project, s.cfg.Store.ID(), a)
	tenant := view.Tenant(by).WithAttached(a.Attached)
	if err := tenant.PermitNames(nil, target.Row()); err != nil {
		return nil, adapt.WithOverrideHint(err)
	}
	if err := target.Check(); err != nil {
		return nil, err
	}
	put, warnings := target.Instance()
	post := api.InstancesPost{InstancePut: put, Name: a.Instance.Name, Source: api.InstanceSource{Type: "none"}}
	i, err := s.draftFor(ctx, view, project, post, by, tenant, func(string) {})
	if err != nil {
		return nil, adapt.WithOverrideHint(err)
	}
	shared := slices.Clone(a.SharedDisks)
	_, former := view.Expand(i)
	for name, changes := range a.Devices {
		if changes["source"] != "" {
			shared = append(shared, name)
		}
		if changes["path"] != "" {
			former[name] = a.Instance.ExpandedDevices[name]
		}
	}
	if err := checkImportedVolumes(view.View, i, shared); err != nil {
		return nil, err
	}
	if !api.IsApplication(a.Instance.Config) {
		warnings = append(warnings, schema.SystemNICWarnings(nil, put.Devices)...)
	}
	keepIdentity(view.View, i, put.Config)
	i.CreatedAt = a.Instance.CreatedAt.UTC()
	if used := a.Instance.LastUsedAt; used.Unix() > 0 {
		i.LastUsedAt = used.UTC()
	}
	root, err := s.rootVolume(view.View, i)
	if err != nil {
		return nil, err
	}
	size, _ := api.ParseSize(root.volume.Config["size"])
	if err := view.PermitSnapshots(project, root.pool.Name, size, len(a.Snapshots)); err != nil {
		return nil, fmt.Errorf("The instance has %d snapshots: %w", len(a.Snapshots), err) //nolint // shown to the user
	}
	snaps, unrestorable, err := s.draftSnapshots(view.View, i, a, tenant)
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, unrestorable...)
	return &Import{
		Row: i, Snapshots: snaps, Pool: root.pool, Volume: root.volume, Warnings: warnings, sharedDisks: shared, formerDevices: former,
	}, nil
}

// checkImportedVolumes is checkOwnVolumes for a new instance whose volumes cannot be copied.
func checkImportedVolumes(view *state.View, i *state.Instance, shared []string) error {
	disk, err := checkOwnVolumes(view, nil, i, shared)
	if err == nil {
		return nil
	}
	return err.WithHint("name a volume of its own with -d %s,source=VOLUME, omit the disk with -d %[1]s,type=none, "+
		"or share the volume with -d %[1]s,source=%s", disk, i.Devices[disk]["source"])
}

// DraftRefill validates an archive as the data of an instance that lacks them, and returns the rows for its snapshots. The instance
// keeps its own settings.
func (s *Service) DraftRefill(view *state.View, i *state.Instance, a adapt.Archive) (snaps []state.Snapshot, warnings []string, err error) {
	record, _ := view.Subject(i.ID)
	architecture, _ := api.Architecture(a.Instance.Architecture)
	switch {
	case len(a.Config)+len(a.Devices) > 0, cmp.Or(a.TargetPool, record.Pool) != record.Pool:
		return nil, nil, api.Errorf(api.BadRequest, "Instance %q exists without data, and keeps its settings and its storage pool", i.Name).
			WithHint("import without -c, -d and --storage, and change the instance before or afterwards; or import under another name")
	case cmp.Or(architecture, i.Architecture) != i.Architecture:
		return nil, nil, api.Errorf(api.BadRequest, "The archive is for %s, and instance %q is %s", architecture, i.Name, i.Architecture)
	}
	a.TargetPool = record.Pool
	return s.DraftSnapshots(view, i, a)
}

// DraftSnapshots returns the rows, with new IDs, for the snapshots in an archive as those of i.
//
// A snapshot is history: it may name objects that were deleted since, or settings that the project forbids by now. Its
// settings take effect only by a restore or a copy, which validate them. So an invalid one causes a warning, not an error.
func (s *Service) DraftSnapshots(view *state.View, i *state.Instance, a adapt.Archive) (rows []state.Snapshot, warnings []string, err error) {
	return s.draftSnapshots(view, i, a, nil)
}

// draftSnapshots is DraftSnapshots with warnings that reveal no hidden name to a tenant.
func (s *Service) draftSnapshots(view *state.View, i *state.Instance, a adapt.Archive,
	tenant *state.Tenant) (rows []state.Snapshot, warnings []string, err error) {
	target := adapt.NewTarget(view, i.Project, s.cfg.Store.ID(), a)
	var problems []string
	for n, from := range a.Snapshots {
		original, overridden := target.Snapshot(n)
		snap := draftSnapshot(i, from, original)
		if checkRestorable(view, i, &snap, tenant) != nil {
			snap = draftSnapshot(i, from, overridden)
			if err := checkRestorable(view, i, &snap, tenant); err != nil {
				const format = "snapshot %+.80q can be restored only with --diskonly until this is resolved: %s"
				problems = append(problems, fmt.Sprintf(format, from.Name, support.Cause(err)))
			}
		}
		if err := validate.Bounds(snap.Of(i)); err != nil {
			return nil, nil, fmt.Errorf("Snapshot %.80q: %w", from.Name, err) //nolint // shown to the user
		}
		rows = append(rows, snap)
	}
	if len(problems) > maxProblems {
		problems = append(problems[:maxProblems], fmt.Sprintf("%d more snapshots can be restored only with --diskonly", len(problems)-maxProblems))
	}
	return rows, problems, nil
}

// keepIdentity gives a draft the validated volatile keys of its archive that draft has replaced.
func keepIdentity(view *state.View, i *state.Instance, config map[string]string) {
	keys := []string{"volatile.apply_template", state.CloudInitIDKey}
	if view.AllowsLowLevel(i.Project, nil) {
		keys = append(keys, "volatile.uuid", "volatile.uuid.generation")
	}
	delete(i.Config, "volatile.apply_template")
	for _, key := range keys {
		if uuid.Validate(config[key]) == nil || key == keys[0] && config[key] != "" {
			i.Config[key] = config[key]
		}
	}
}

// draftSnapshot returns the row of an imported snapshot of i with these settings.
func draftSnapshot(i *state.Instance, from api.InstanceSnapshot, put api.InstancePut) state.Snapshot {
	architecture, _ := api.Architecture(from.Architecture)
	snap := state.Snapshot{
		ID: uuid.NewString(), Name: from.Name, Description: from.Description, Config: put.Config, CreatedAt: from.CreatedAt, ExpiresAt: from.ExpiresAt,
		Instance: &state.InstanceSnapshot{
			Architecture: cmp.Or(architecture, i.Architecture), Ephemeral: from.Ephemeral, Profiles: put.Profiles, Devices: storedDevices(put.Devices),
		},
	}
	if from.LastUsedAt.Unix() > 0 {
		snap.Instance.LastUsedAt = from.LastUsedAt.UTC()
	}
	return snap
}

// checkRestorable validates the settings of a snapshot as those of a new instance.
func checkRestorable(view *state.View, i *state.Instance, snap *state.Snapshot, tenant *state.Tenant) error {
	then := snap.Of(i)
	if err := tenant.PermitNames(i, then); err != nil {
		return err
	}
	if err := validate.Profiles(view, i.Project, then.Profiles); err != nil {
		return err
	}
	if err := validate.Config(view, &state.Instance{Project: i.Project}, then); err != nil {
		return err
	}
	then.Config = state.WithoutVolatile(then.Config) // a restore takes none that are unsafe
	var current *state.Instance
	if existing, ok := view.Instance(i.ID); ok { // a refresh; the instance must not count twice
		current = existing
	}
	return view.PermitInstance(current, then)
}

// Import records a drafted instance with its snapshots, and lets fill write their volumes. If that fails or is interrupted,
// nothing is left.
func (s *Service) Import(ctx context.Context, plan *Import, by *api.EventRequestor, fill func() error) error {
	body := state.InstanceCreate{Instance: *plan.Row, Addresses: plan.Addresses, Attached: plan.Attached, Relays: plan.Relays}
	return s.create(ctx, body, plan.Start, by, func(i *state.Instance) error {
		// Of two imports that have found the same volume unused, the later one sees the other's row now.
		if err := checkImportedVolumes(s.cfg.Store.Local().View, i, plan.sharedDisks); err != nil {
			return err
		}
		if err := s.cfg.Snapshots.AddInitial(ctx, i.ID, plan.Snapshots, nil); err != nil {
			return err
		}
		if err := fill(); err != nil {
			return err
		}
		return s.prepareInitialDisks(ctx, i, plan.formerDevices, refuseCover)
	})
}
