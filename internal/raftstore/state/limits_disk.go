package state

// LimitsDisk reports whether a project's disk limits count the sizes of its volumes and root disks on a pool.
func (v *View) LimitsDisk(project, pool string) bool {
	p, ok := v.Project(project)
	return ok && (p.Config[limitDisk] != "" || p.Config[limitPool+pool] != "")
}
