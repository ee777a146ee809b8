package merge

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/state"
)

// The warnings of a plan name the effects of a join that no object's configuration shows.

// warnOfTenants warns if restricted clients of the cluster can use the contents of one of its projects.
func (p *planner) warnOfTenants(project string) {
	opensIt := func(name string) bool {
		theirs, exists := p.cluster.Project(name)
		sharesDefault := exists && (!theirs.Enabled(state.ProjectFeatureVolumes) || !theirs.Enabled(state.ProjectFeatureImages))
		return name == project || project == api.DefaultProject && sharesDefault
	}
	clients := collect.Filter(p.cluster.Certificates(), func(c *state.Certificate) bool {
		return c.Restricted && c.Type != api.CertificateMetrics && slices.ContainsFunc(c.Projects, opensIt)
	})
	if len(clients) > 0 {
		p.warn("The cluster's project %q is open to %s, who gain access to its imported contents", project, api.Counted(len(clients), "restricted client"))
	}
}

// warnOfBackups warns if an instance or a volume names a repository, since the server's own ones are not imported.
func (p *planner) warnOfBackups(r ref, config map[string]string) {
	name := config[api.BackupsRepository]
	if name == "" {
		return
	}
	if _, err := p.cluster.BackupRepository(name); err != nil {
		p.warn("The backups of the %s stop until the cluster has a repository %q: incus backup repo add %[2]s --kit FILE", r, name)
	} else {
		p.warn("The backups of the %s go to the cluster's repository %q from now on", r, name)
	}
}

// warnOfFilters warns if only one of two merged bridges has a NIC with an ACL, which filters the addresses of all its NICs.
func (p *planner) warnOfFilters(r ref, theirs *state.Entity) {
	var here, there bool
	p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
		on, _ := p.networkOf(i.Project, device)
		here = here || on == r && device[state.ACLsKey] != ""
	})
	for _, i := range p.cluster.Instances("") {
		_, devices := p.cluster.Expand(i)
		for _, device := range devices {
			on := p.cluster.BridgeOf(i.Project, device)
			there = there || on != nil && on.ID == theirs.ID && device[state.ACLsKey] != ""
		}
	}
	if here == there || theirs.Config[state.ACLsKey] != "" {
		return
	}
	affected := "this server's"
	if here {
		affected = "the cluster's"
	}
	p.warn("A NIC on the %s has an ACL, so it filters the MAC and IP addresses of all its NICs. That ends nested bridges and IPv6 "+
		"privacy addresses in %s containers", r, affected)
}

// warnOfFormerAddresses warns of the profiles, ACLs and address sets that name addresses in a subnet that the bridge own gives up.
func (p *planner) warnOfFormerAddresses(own, theirs *state.Entity) {
	isFormer := func(entry string) bool {
		addresses, ok := aclrule.ParseRange(entry)
		return ok && isGivenUp(addresses.First, own, theirs) && isGivenUp(addresses.Last, own, theirs)
	}
	var stale []string
	for _, profile := range p.own.Profiles {
		if slices.ContainsFunc(slices.Collect(maps.Values(profile.Devices)), func(device map[string]string) bool {
			return isFormer(device["ipv4.address"]) || isFormer(device["ipv6.address"])
		}) {
			stale = append(stale, ref{kindProfile, profile.Project, profile.Name}.String())
		}
	}
	for _, set := range p.own.AddressSets {
		if slices.ContainsFunc(set.Addresses, isFormer) {
			stale = append(stale, ref{kindAddressSet, set.Project, set.Name}.String())
		}
	}
	for _, acl := range p.own.ACLs {
		if slices.ContainsFunc(slices.Concat(acl.Ingress, acl.Egress), func(rule api.NetworkACLRule) bool {
			return slices.ContainsFunc(api.ParseList(rule.Source+","+rule.Destination), isFormer)
		}) {
			stale = append(stale, ref{kindACL, acl.Project, acl.Name}.String())
		}
	}
	if len(stale) > 0 {
		p.warn("The former addresses of the network %q no longer match; update them after the join in: %s", own.Name, strings.Join(stale, ", "))
	}
}
