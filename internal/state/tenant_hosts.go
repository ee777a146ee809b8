package state

import "slices"

// HidesHostNamesFrom reports whether a project is a tenant's, whose networks do not serve the host's /etc/hosts by default.
func (v *View) HidesHostNamesFrom(project string) bool {
	return v.Has(FeatureTenantHostNames) && slices.ContainsFunc(v.tenantProjects(), func(p *Project) bool { return p.Name == project })
}
