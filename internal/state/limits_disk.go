package state

import (
	"slices"

	"incusd/api"
)

// unboundedRoom is math.MaxInt64.
const unboundedRoom = 1<<63 - 1

// LimitsDisk reports whether a project's disk limits count the sizes of its volumes and root disks on a pool.
func (v *View) LimitsDisk(project, pool string) bool {
	p, ok := v.Project(project)
	return ok && (p.Config[limitDisk] != "" || p.Config[limitPool+pool] != "")
}

// ConfinesDisk reports whether a project is restricted, and has a disk limit on any pool.
func (v *View) ConfinesDisk(project string) bool {
	return v.IsRestricted(project) &&
		slices.ContainsFunc(v.Entities(EntityPool), func(pool *Entity) bool { return v.LimitsDisk(project, pool.Name) })
}

// DiskRoom returns the most bytes that a project's disk limits leave on any pool; math.MaxInt64 if they do not bound that.
func (v *View) DiskRoom(project string) int64 {
	p, ok := v.Project(project)
	if !ok {
		return unboundedRoom
	}
	left := func(key, pool string) int64 {
		limit, err := api.ParseSize(p.Config[key])
		if p.Config[key] == "" || err != nil {
			return unboundedRoom
		}
		return max(0, limit-usageIn(v.txn, project, pool).size.bytes())
	}
	var onPool int64
	for _, pool := range v.Entities(EntityPool) {
		if v.ShowsPool(project, pool.Name) {
			onPool = max(onPool, left(limitPool+pool.Name, pool.Name))
		}
	}
	return min(onPool, left(limitDisk, ""))
}

// PoolDriver returns the driver of a storage pool, or "" if there is no such pool.
func (v *View) PoolDriver(pool string) string {
	if row, ok := v.Pool(pool); ok {
		return row.Type
	}
	return ""
}
