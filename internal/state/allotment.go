package state

import (
	"maps"
	"slices"
	"strconv"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// An expandedInstance is an instance with what its profiles add, as the rules of its project judge it.
type expandedInstance struct {
	*Profile
	allotment
}

// An allotment is what an instance may use of what projects limit. Each amount is 0 if the instance has no limit of
// its own, or one that cannot be added up.
type allotment struct {
	id, project string
	// pool has the root disk, and disk is its size in bytes.
	pool                          string
	disk, cpus, memory, processes int64
	// deleting is true for an instance that is being deleted. Its disk takes space until then, and it runs no more.
	deleting bool
}

// allotmentTable has the allotment of each instance, as it is part of the usage of its project. It is calculated from
// the instances and their profiles, so it is neither in tables nor in snapshots.
var allotmentTable = &table[allotment]{
	name:    "allotment",
	indexes: []index[allotment]{{name: primary, key: func(a *allotment) string { return a.id }}},
}

func expandForRules(txn *memdb.Txn, i *Instance) *expandedInstance {
	all := expanded(txn, i)
	a := allotment{id: i.ID, project: i.Project, deleting: i.Phase == InstanceDeleting}
	if _, root := RootDisk(all.Devices); root != nil {
		a.pool = root["pool"]
		a.disk, _ = parseSize(root["size"])
	}
	a.cpus, a.memory, a.processes = amount(all.Config, limitCPU), amount(all.Config, limitMemory), amount(all.Config, limitProcesses)
	return &expandedInstance{Profile: all, allotment: a}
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
func (u usage) withInstance(a *allotment, n int) usage {
	u.size = u.size.plus(a.disk, n)
	if a.deleting {
		u.going = u.going.plus(a.disk, n)
		return u
	}
	u.instances += n
	u.cpus, u.memory, u.processes = u.cpus.plus(a.cpus, n), u.memory.plus(a.memory, n), u.processes.plus(a.processes, n)
	return u
}

// noteInstance updates the usage when the row of an instance is added (n is 1) or removed (n is -1).
func (tx *transaction) noteInstance(i *Instance, n int) {
	if n > 0 {
		a := &expandForRules(tx.Txn, i).allotment
		allotmentTable.put(tx, a)
		tx.countAllotments(n, a)
	} else if a, ok := allotmentTable.get(tx.Txn, primary, i.ID); ok { // its profiles may say something else by now
		allotmentTable.drop(tx, a)
		tx.countAllotments(n, a)
	}
}

// countAllotments adds (n is 1) or removes (n is -1) what instances of one project may use.
func (tx *transaction) countAllotments(n int, all ...*allotment) {
	var sums []usage // of all pools, and of each
	add := func(pool string, a *allotment) {
		key := usageKey(a.project, pool)
		at := slices.IndexFunc(sums, func(u usage) bool { return u.key == key })
		if at < 0 {
			at, sums = len(sums), append(sums, usageIn(tx.Txn, a.project, pool))
		}
		sums[at] = sums[at].withInstance(a, n)
	}
	for _, a := range all {
		if add("", a); a.pool != "" {
			add(a.pool, a)
		}
	}
	for i := range sums {
		tx.keepUsage(&sums[i])
	}
}

// instancesHaving returns the instances that have a profile, by project, with those that are being deleted. Those of other
// projects are among them if these have no profiles of their own.
func instancesHaving(txn *memdb.Txn, p *Profile) []*Instance {
	if p.Project != api.DefaultProject {
		return instanceTable.list(txn, "profile", havingKey(p.Name, p.Project))
	}
	return slices.DeleteFunc(instanceTable.begins(txn, "profile", havingKey(p.Name, "")), func(i *Instance) bool {
		return ownerOf(txn, i.Project, FeatureProfiles) != p.Project
	})
}
