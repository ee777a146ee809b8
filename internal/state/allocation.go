package state

import (
	"maps"
	"slices"
	"strconv"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// An expandedInstance is an instance with its profiles applied, as project rules evaluate it.
type expandedInstance struct {
	*Profile
	allocation
}

// An allocation is an instance's share of the resources that projects limit. Each amount is 0 if the instance has no
// limit of its own, or one that cannot be summed.
type allocation struct {
	id, project string
	// pool holds the root disk, and disk is its size in bytes.
	pool                          string
	disk, cpus, memory, processes int64
	// deleting is true for an instance that is being deleted. Its disk still takes space, but it no longer runs.
	deleting bool
}

// allocationTable holds each instance's contribution to its project's usage. It is derived from the instances and their
// profiles, so it is neither in tables nor in snapshots.
var allocationTable = &table[allocation]{
	name:    "allotment",
	indexes: []index[allocation]{{name: primary, key: func(a *allocation) string { return a.id }}},
}

func expandForRules(txn *memdb.Txn, i *Instance) *expandedInstance {
	all := expanded(txn, i)
	a := allocation{id: i.ID, project: i.Project, deleting: i.Phase == InstanceDeleting}
	if _, root := RootDisk(all.Devices); root != nil {
		a.pool = root["pool"]
		a.disk, _ = parseSize(root["size"])
	}
	a.cpus = amount(all.Config, limitCPU)
	a.memory = amount(all.Config, limitMemory)
	a.processes = amount(all.Config, limitProcesses)
	return &expandedInstance{Profile: all, allocation: a}
}

// amount returns a limit of an instance as a number; 0 if the instance has none, or one that cannot be added up, such
// as a set of CPUs or a share of the memory.
func amount(config map[string]string, key string) int64 {
	value := config[key]
	if key == limitMemory {
		n, _ := api.ParseSize(value)
		return n
	}
	n, _ := strconv.ParseUint(value, 10, 32)
	return int64(n)
}

// RootDisk returns the device that is the root file system, and its name; nil if there is none.
func RootDisk(devices map[string]map[string]string) (name string, device map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if d := devices[name]; d["type"] == "disk" && d["path"] == "/" {
			return name, d
		}
	}
	return "", nil
}

// withInstance returns u with an instance added (n is 1) or removed (n is -1).
func (u usage) withInstance(a *allocation, n int) usage {
	u.size = u.size.plus(a.disk, n)
	if a.deleting {
		u.deletingSize = u.deletingSize.plus(a.disk, n)
		return u
	}
	u.instances += n
	u.cpus = u.cpus.plus(a.cpus, n)
	u.memory = u.memory.plus(a.memory, n)
	u.processes = u.processes.plus(a.processes, n)
	return u
}

// accountInstance updates the usage when the row of an instance is added (n is 1) or removed (n is -1).
func (tx *transaction) accountInstance(i *Instance, n int) {
	if n > 0 {
		a := &expandForRules(tx.Txn, i).allocation
		allocationTable.put(tx, a)
		tx.countAllocations(n, a)
	} else if a, ok := allocationTable.get(tx.Txn, primary, i.ID); ok { // its profiles may say something else by now
		allocationTable.drop(tx, a)
		tx.countAllocations(n, a)
	}
}

// refreshAllocations follows a profile that has appeared or vanished, which instances that are being deleted may still name. The usage
// must equal that of a member that computes it from a snapshot.
func (tx *transaction) refreshAllocations(p *Profile) {
	if !tx.has(FeatureFreshAllocations) {
		return
	}
	for _, i := range instancesByProfile(tx.Txn, p) {
		tx.accountInstance(i, -1)
		tx.accountInstance(i, +1)
	}
}

// countAllocations adds (n is 1) or removes (n is -1) the allocations of instances of one project.
func (tx *transaction) countAllocations(n int, all ...*allocation) {
	var sums []usage // of all pools, and of each
	add := func(pool string, a *allocation) {
		key := usageKey(a.project, pool)
		at := slices.IndexFunc(sums, func(u usage) bool { return u.key == key })
		if at < 0 {
			at = len(sums)
			sums = append(sums, usageIn(tx.Txn, a.project, pool))
		}
		sums[at] = sums[at].withInstance(a, n)
	}
	for _, a := range all {
		add("", a)
		if a.pool != "" {
			add(a.pool, a)
		}
	}
	for i := range sums {
		tx.storeUsage(&sums[i])
	}
}

// instancesByProfile returns the instances that use a profile, by project, including those being deleted and those of
// projects that have no profiles of their own.
func instancesByProfile(txn *memdb.Txn, p *Profile) []*Instance {
	if p.Project != api.DefaultProject {
		return instanceTable.list(txn, "profile", profileUserKey(p.Name, p.Project))
	}
	return slices.DeleteFunc(instanceTable.withPrefix(txn, "profile", profileUserKey(p.Name, "")), func(i *Instance) bool {
		return ownerOf(txn, i.Project, ProjectFeatureProfiles) != p.Project
	})
}
