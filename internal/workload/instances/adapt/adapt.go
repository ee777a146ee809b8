// Package adapt fits the settings of an instance from an archive to a project: its storage pool, the user's overrides, and
// the volatile keys of another server. It is a function of the state. The result must still be validated.
package adapt

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// An Archive has the untrusted objects of an export or of a copy from another cluster, and the user's changes to them.
type Archive struct {
	// Instance has the new name.
	Instance  api.Instance
	Snapshots []api.InstanceSnapshot
	// Pool is the one that was exported from.
	Pool string
	// SharedDisks names the disks that may mount the volumes of other instances, besides those whose source is overridden.
	SharedDisks []string
	// Attached names the networks of other projects on which a restored instance stays; see state.InstanceCreate.
	Attached []string
	Overrides
}

// Overrides are the options of an import. An empty value unsets a key, and the type "none" replaces a whole device.
type Overrides struct {
	// TargetPool takes precedence over Archive.Pool, and that over the pool of the default profile.
	TargetPool string
	Config     map[string]string
	Devices    map[string]map[string]string
}

// A Target is an archive in a project on a member.
type Target struct {
	view            *state.View
	project, member string
	archive         Archive
	pool            string
}

// NewTarget chooses the storage pool for an archive.
func NewTarget(view *state.View, project, member string, a Archive) *Target {
	t := &Target{view: view, project: project, member: member, archive: a, pool: a.TargetPool}
	if t.pool == "" {
		_, fallback := t.inheritedRoot([]string{api.DefaultProfile})
		t.pool = a.Pool
		if !t.hasPool(a.Pool) {
			t.pool = cmp.Or(fallback["pool"], a.Pool)
		}
	}
	_, devices := view.Expand(t.row(t.current()))
	_, root := state.RootDisk(devices)
	t.pool = root["pool"] // an override may have changed it
	return t
}

func (t *Target) hasPool(name string) bool {
	pool, ok := t.view.Pool(name)
	return ok && !pool.Deleting && t.view.ShowsPool(t.project, name)
}

func (t *Target) row(put api.InstancePut) *state.Instance {
	devices := state.RowDevices(put.Devices)
	return &state.Instance{Project: t.project, MemberID: t.member, Profiles: put.Profiles, Config: put.Config, Devices: devices}
}

func (t *Target) inherited(profiles []string) map[string]map[string]string {
	_, devices := t.view.Expand(&state.Instance{Project: t.project, Profiles: profiles})
	return devices
}

func (t *Target) inheritedRoot(profiles []string) (name string, device map[string]string) {
	return state.RootDisk(t.inherited(profiles))
}

// Instance returns the settings of the instance. It omits the UUID and the MAC addresses that another instance has, so that
// new ones are generated.
func (t *Target) Instance() (put api.InstancePut, warnings []string) {
	put = t.current()
	taken := map[string]bool{}
	for _, other := range t.view.Instances("") {
		if other.Phase == state.InstanceDeleting {
			continue
		}
		taken[other.Config["volatile.uuid"]] = true
		_, devices := t.view.Expand(other)
		for name, device := range devices {
			taken[strings.ToLower(spec.MAC(other, name, device))] = true
		}
	}
	if taken[put.Config["volatile.uuid"]] {
		delete(put.Config, "volatile.uuid")
		delete(put.Config, "volatile.uuid.generation")
	}
	for _, key := range slices.Sorted(maps.Keys(put.Config)) {
		if nic, ok := spec.NICOfKey(key); ok && strings.HasSuffix(key, ".hwaddr") && taken[strings.ToLower(put.Config[key])] {
			delete(put.Config, key)
			warnings = append(warnings, fmt.Sprintf("device %+.80q gets a new MAC address: another instance has its original one", nic))
		}
	}
	return put, warnings
}

// Row returns the instance as a row without an ID.
func (t *Target) Row() *state.Instance {
	i := t.row(t.current())
	i.Name = t.archive.Instance.Name
	return i
}

func (t *Target) current() api.InstancePut {
	i := t.archive.Instance
	return t.override(t.place(i.InstancePut, i.ExpandedDevices), true)
}

// Snapshot returns the settings of the archive's nth snapshot without and with the overrides.
func (t *Target) Snapshot(n int) (original, overridden api.InstancePut) {
	s := t.archive.Snapshots[n]
	put := api.InstancePut{Profiles: s.Profiles, Config: s.Config, Devices: s.Devices}
	return t.place(put, s.ExpandedDevices), t.override(t.place(put, s.ExpandedDevices), false)
}

// place returns a copy of an object's settings with its root disk in the target's pool, and only the portable volatile keys.
func (t *Target) place(put api.InstancePut, expanded map[string]api.ConfigMap) api.InstancePut {
	put.Profiles = append([]string{}, put.Profiles...)
	put.Config = state.WithoutEmpty(put.Config)
	maps.DeleteFunc(put.Config, func(key, _ string) bool { return strings.HasPrefix(key, "volatile.") && !isPortable(key) })
	devices := collect.MapValues(put.Devices, func(device api.ConfigMap) api.ConfigMap { return state.WithoutEmpty(device) })
	put.Devices = devices

	inheritedName, inherited := t.inheritedRoot(put.Profiles)
	name, root := state.RootDisk(t.row(put).Devices)
	isLocal := root != nil
	if !isLocal { // it came from a profile, whose size may differ here
		var had map[string]string
		name, had = state.RootDisk(t.row(api.InstancePut{Devices: expanded}).Devices)
		root = map[string]string{"type": "disk", "path": "/"}
		maps.Copy(root, inherited)
		maps.Copy(root, state.WithoutEmpty(had))
	}
	root["pool"] = t.pool
	if _, isHidden := devices[inheritedName]; inherited != nil && !isHidden { // under another name it would be a second root disk
		if isLocal {
			delete(devices, name)
		}
		name, isLocal = inheritedName, isLocal || !maps.Equal(root, inherited)
	} else {
		isLocal = true
	}
	if isLocal {
		devices[cmp.Or(name, "root")] = root
	}
	return put
}

// isPortable reports whether a volatile key describes the instance rather than its former host or its last run.
func isPortable(key string) bool {
	if _, ok := spec.NICOfKey(key); ok {
		return !strings.HasSuffix(key, ".host_name")
	}
	return slices.Contains([]string{
		"volatile.apply_template", "volatile.base_image", state.CloudInitIDKey, "volatile.uuid", "volatile.uuid.generation",
		api.ApplicationKey,
	}, key)
}

// override applies the overrides in place. Unless mayAdd is set, it skips the devices that the object does not have.
func (t *Target) override(put api.InstancePut, mayAdd bool) api.InstancePut {
	maps.Copy(put.Config, t.archive.Config)
	put.Config = state.WithoutEmpty(put.Config)
	inherited := t.inherited(put.Profiles)
	for name, changes := range t.archive.Devices {
		device, ok := put.Devices[name]
		if !ok {
			device, ok = inherited[name]
		}
		if !ok && !mayAdd {
			continue
		}
		device = state.WithoutEmpty(device)
		if changes["type"] == "none" {
			clear(device)
		}
		maps.Copy(device, changes)
		put.Devices[name] = state.WithoutEmpty(device)
	}
	return put
}

// WithOverrideHint tells how to correct a setting of an archive that validation has refused.
func WithOverrideHint(err error) error {
	if !errors.Is(err, api.ConfigInvalid) && !errors.Is(err, api.ProjectRestricted) && !errors.Is(err, api.ProjectLimit) && !errors.Is(err, api.BadRequest) {
		return err
	}
	refusal := api.AsError(err).WithDetail(api.SettingRefused)
	return refusal.WithHint("%s", strings.TrimPrefix(refusal.Hint+"; "+overrideHint, "; "))
}

const overrideHint = "change keys with -c KEY=VALUE and -d DEVICE,KEY=VALUE; -c KEY= removes a key, and -d DEVICE,type=none a device"
