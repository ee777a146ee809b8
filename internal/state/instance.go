package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// An InstancePhase says whether an instance is being created, complete, or being deleted.
type InstancePhase string

// Phases of an instance. Release 0.2.0 deletes an instance in any other phase, so a new phase needs a new command
// version; prefer a PendingOperation.
const (
	// InstanceCreating: its owner is creating the root volume. If that is interrupted, the instance is deleted.
	InstanceCreating InstancePhase = "creating"
	// InstanceCreated: the instance is complete.
	InstanceCreated InstancePhase = "made"
	// InstanceDeleting: its owner is removing it. The name is already free.
	InstanceDeleting InstancePhase = "deleting"
)

// Keys in which an instance's owner reports the observed state.
const (
	// PowerKey is PowerRunning after a completed start, and PowerStopped after the container has exited.
	PowerKey     = "volatile.last_state.power"
	PowerRunning = "RUNNING"
	PowerStopped = "STOPPED"
	// ReadyKey is "true" once the guest has declared itself ready.
	ReadyKey = "volatile.last_state.ready"
)

// Instance is the row of a container. It holds the desired state, and the little that the owner reports of the observed
// state: PowerKey, ReadyKey and Failure. The status, addresses and usage are known only to the owner.
type Instance struct {
	// ID is a UUID. It never changes.
	ID      string `json:"id"`
	Project string `json:"project"`
	Name    string `json:"name"`
	// MemberID is the owner: the only member that may run or change the instance.
	MemberID string `json:"member_id"`
	// Generation advances with every change of the owner, and with InstancePower.Supersede. Command version 3 introduced it.
	Generation uint64        `json:"generation,omitempty"`
	Phase      InstancePhase `json:"phase"`
	// Running is the desired power state. It is set before the container starts, and cleared after it has stopped.
	Running bool `json:"running,omitempty"`
	// StartedWith has the lastingKeys of the last start, while Running is set. Command version 6 introduced it.
	StartedWith map[string]string `json:"started_with,omitempty"`
	// TestedKeys is the startTestedHash of the last successful start. Command version 6 introduced it.
	TestedKeys string `json:"tested_keys,omitempty"`
	// AutostartSuspended overrides boot.autostart=true until the power state changes, because another copy may be running.
	AutostartSuspended bool `json:"held,omitempty"`
	// Failure is the cause of an Outage or, in the phase InstanceDeleting, why the deletion has failed; empty otherwise.
	Failure      string                       `json:"failure,omitempty"`
	Description  string                       `json:"description,omitempty"`
	Architecture string                       `json:"architecture"`
	Ephemeral    bool                         `json:"ephemeral,omitempty"`
	Profiles     []string                     `json:"profiles"`
	Config       map[string]string            `json:"config,omitempty"`
	Devices      map[string]map[string]string `json:"devices,omitempty"`
	// Image is the fingerprint of the image that the instance was created from; empty for none.
	Image string `json:"image,omitempty"`
	// RootID is the ID of the root volume if that is not the first one; see Root.
	RootID string `json:"root_id,omitempty"`
	// MissingRoot is the ID of a root volume that the owner has not found; see View.LacksData. It has no effect once the instance
	// has another root volume. Command version 4 introduced it.
	MissingRoot string `json:"missing_root,omitempty"`
	// Pending is the operation in progress, and SpareRoot its form before command version 3; see Operation.
	Pending    PendingOperation `json:"pending,omitzero"`
	SpareRoot  string           `json:"spare_root,omitempty"`
	CreatedAt  time.Time        `json:"created_at"`
	LastUsedAt time.Time        `json:"last_used_at,omitzero"`
}

// instanceTable holds all instances. One that is being deleted has given its name up.
var instanceTable = &table[Instance]{
	name:   "instance",
	topic:  topicEntities,
	parent: true,
	indexes: []index[Instance]{
		{name: primary, key: func(i *Instance) string { return i.ID }},
		{name: "name", key: func(i *Instance) string { return keyIf(i.Phase != InstanceDeleting, i.nameKey()) }},
		{name: "member", key: func(i *Instance) string { return i.MemberID }, many: true},
		{name: "project", key: func(i *Instance) string { return i.Project }, many: true},
		{
			name: "failed", key: func(i *Instance) string { return keyIf(i.Failure != "" && i.Phase != InstanceCreating, "failed") },
			many: true,
		},
		{name: "profile", keys: (*Instance).profileKeys},
		{name: "problem", key: func(i *Instance) string { return keyIf(i.hasApplicationProblem(), "problem") }, many: true},
		{name: "use", keys: func(i *Instance) []string { return i.local().uses() }}, // by what its own devices name
	},
	limit:   MaxInstances,
	charges: perRow("instances", MaxInstances, func(i *Instance) string { return i.Project }),
	derive:  (*transaction).accountInstance,
	member:  custom[Instance]("dropInstances", "inheritInstances", "restoreInstances", "awaitMember"),
	project: restrict(func(i *Instance) *string { return &i.Project }),
}

func (i *Instance) nameKey() string { return i.Project + separator + i.Name }

// profileKeys are the names of its profiles, with the instance's project: which project has them may change.
func (i *Instance) profileKeys() []string {
	keys := collect.Map(i.Profiles, func(name string) string { return profileUserKey(name, i.Project) })
	slices.Sort(keys)
	return slices.Compact(keys)
}

// profileUserKey returns the key of a project's instances that use the named profile or, if the project is empty, the
// key prefix of all instances that use one.
func profileUserKey(profile, project string) string { return profile + separator + project }

// local is a profile with the instance's own configuration and devices.
func (i *Instance) local() *Profile {
	return &Profile{Project: i.Project, Name: i.Name, Config: i.Config, Devices: i.Devices}
}

// Clone returns a mutable copy, except for the options of its devices.
func (i *Instance) Clone() *Instance {
	c := *i
	c.Profiles = slices.Clone(i.Profiles)
	c.Config = maps.Clone(i.Config)
	c.Devices = maps.Clone(i.Devices)
	c.StartedWith = maps.Clone(i.StartedWith)
	return &c
}

// Hash is a SHA-256 of what "instance.update" writes, in hex.
func (i *Instance) Hash() string {
	return hashOf(i.Description, i.Architecture, i.Ephemeral, append([]string{}, i.Profiles...), WithoutEmpty(i.Config), i.Devices)
}

// URL returns the instance's URL in the API.
func (i *Instance) URL() string { return api.InProject(source("/1.0/instances", i.Name), i.Project) }

// Instance returns the instance of that ID.
func (v *View) Instance(id string) (*Instance, bool) { return instanceTable.get(v.txn, primary, id) }

// InstanceNamed returns the instance of that name. One that is being deleted has none.
func (v *View) InstanceNamed(project, name string) (*Instance, bool) {
	return instanceTable.get(v.txn, "name", project+separator+name)
}

// Instances returns the instances of a project, or of all if that is empty, by project and name, without those that are
// being deleted.
func (v *View) Instances(project string) []*Instance {
	if project == "" {
		return instanceTable.withPrefix(v.txn, "name", "")
	}
	return instanceTable.withPrefix(v.txn, "name", project+separator)
}

// PendingDeletion returns an instance that had that name, and whose deletion has not finished.
func (v *View) PendingDeletion(project, name string) (*Instance, bool) {
	return collect.Find(instancesIn(v.txn, project), func(i *Instance) bool { return i.Name == name && i.Phase == InstanceDeleting })
}

// WithInstances returns a private view of the latest tables, in which the instances with these IDs are replaced by the
// non-nil results of row. Sums, such as a project's usage, are not updated.
func (v *View) WithInstances(ids []string, row func(latest *View, id string) *Instance) *View {
	db, next := v.db.Snapshot(), *v
	next.txn = db.Txn(false)
	txn := db.Txn(true)
	for _, id := range ids {
		if i := row(&next, id); i != nil {
			must(txn.Insert(instanceTable.name, i))
		}
	}
	txn.Commit()
	next.txn = db.Txn(false)
	return &next
}

// WithVolumes returns a private view of the latest tables that also has these custom volumes.
func (v *View) WithVolumes(rows []*Entity) *View {
	db, next := v.db.Snapshot(), *v
	txn := db.Txn(true)
	for _, e := range rows {
		must(txn.Insert(entityTable.name, e))
	}
	txn.Commit()
	next.txn = db.Txn(false)
	return &next
}

// InstancesOn returns the instances that a member owns, in every phase.
func (v *View) InstancesOn(member string) []*Instance {
	return instanceTable.list(v.txn, "member", member)
}

// DeviceEditCommand returns the command that changes an option of a device: "set", or "override" if a profile provides it.
func (i *Instance) DeviceEditCommand(device string) string {
	verb := "set"
	if _, isLocal := i.Devices[device]; !isLocal {
		verb = "override"
	}
	return fmt.Sprintf("incus config device %s %s %s", verb, i.Name, device)
}

// HWAddr returns the MAC address of a NIC: its device's, or the assigned one.
func (i *Instance) HWAddr(name string, device map[string]string) string {
	return cmp.Or(device["hwaddr"], i.Config["volatile."+name+".hwaddr"])
}

// FailedInstances returns the instances whose autostart or deletion has failed.
func (v *View) FailedInstances() []*Instance { return instanceTable.list(v.txn, "failed", "failed") }

// Expand returns the configuration and the devices of an instance with what its profiles add. A later profile takes
// precedence over an earlier one, and the instance over all. A device is taken as a whole.
func (v *View) Expand(i *Instance) (config map[string]string, devices map[string]map[string]string) {
	p := expanded(v.txn, i)
	return p.Config, p.Devices
}

func expanded(txn *memdb.Txn, i *Instance) *Profile {
	all := &Profile{Project: i.Project, Name: i.Name, Config: map[string]string{}, Devices: map[string]map[string]string{}}
	owner := ownerOf(txn, i.Project, ProjectFeatureProfiles)
	for _, name := range i.Profiles {
		if p, ok := findProfile(txn, owner, name); ok {
			maps.Copy(all.Config, p.Config)
			maps.Copy(all.Devices, p.Devices)
		}
	}
	maps.Copy(all.Config, WithoutEmpty(i.Config))
	maps.Copy(all.Devices, i.Devices)
	return all
}

// instancesIn returns all instances of a project, with those that are being deleted.
func instancesIn(txn *memdb.Txn, project string) []*Instance {
	return instanceTable.list(txn, "project", project)
}

// ProfileUsedBy returns the URLs of the instances that have a profile, in order. They may be in several projects.
func (v *View) ProfileUsedBy(p *Profile) []string { return instancesWith(v.txn, p) }

// instancesWith returns the URLs of the instances that have a profile.
func instancesWith(txn *memdb.Txn, p *Profile) []string {
	urls := []string{}
	for _, i := range instancesByProfile(txn, p) {
		if i.Phase != InstanceDeleting {
			urls = append(urls, i.URL())
		}
	}
	slices.Sort(urls)
	return urls
}

func (tx *transaction) emitInstance(i *Instance, what string, context map[string]any) {
	tx.add(Event{Action: "instance-" + what, Source: i.URL(), Project: i.Project, Name: i.Name, Context: context})
}

// APIDevices returns a copy of devices in the API's type; never nil.
func APIDevices(devices map[string]map[string]string) map[string]api.ConfigMap {
	return collect.MapValues(devices, func(device map[string]string) api.ConfigMap { return maps.Clone(device) })
}

// RootDisks returns the names of the devices that are root disks.
func RootDisks(devices map[string]map[string]string) []string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if devices[name]["type"] == "disk" && devices[name]["path"] == "/" {
			names = append(names, name)
		}
	}
	return names
}

// RowDevices returns devices in the type of a row; never nil. It shares their options.
func RowDevices(devices map[string]api.ConfigMap) map[string]map[string]string {
	return collect.MapValues(devices, func(device api.ConfigMap) map[string]string { return device })
}

// RootPoolOf returns the pool of an instance's root disk, which may come from a profile.
func (v *View) RootPoolOf(i *Instance) string { return RootPool(expanded(v.txn, i).Devices) }

// InstanceNames returns the sorted names of instances, separated by commas.
func InstanceNames(all []*Instance) string {
	names := collect.Map(all, func(i *Instance) string { return i.Name })
	slices.Sort(names)
	return strings.Join(names, ", ")
}
