package state

// LimitsDisk reports whether a project's disk limits count the sizes of its volumes and root disks on a pool.
func (v *View) LimitsDisk(project, pool string) bool {
	p, ok := v.Project(project)
	return ok && (p.Config[limitDisk] != "" || p.Config[limitPool+pool] != "")
}

// PoolDriver returns the driver of a storage pool, or "" if there is no such pool.
func (v *View) PoolDriver(pool string) string {
	if row, ok := v.Pool(pool); ok {
		return row.Type
	}
	return ""
}
