package merge

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/shared/textfmt"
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
		p.warn("The cluster's project %q is open to %s, who gain access to its imported contents",
			project, textfmt.Count(len(clients), "restricted client"))
	}
}

// warnOfBackups warns if an instance or a volume names a repository, since the server's own ones are not imported.
func (p *planner) warnOfBackups(r ref, config map[string]string) {
	name := config[api.BackupsRepository]
	if name == "" {
		return
	}
	_, missing := p.cluster.BackupRepository(name)
	if fallback, ok := p.cluster.DefaultBackupRepository(); ok && missing != nil {
		name, missing = fallback.Name, nil
	}
	if missing != nil {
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

// warnOfFormerAddresses warns of the objects that name addresses in a subnet that the bridge own gives up.
func (p *planner) warnOfFormerAddresses(own, theirs *state.Entity) {
	isFormer := func(entry string) bool {
		addresses, ok := aclrule.ParseRange(entry)
		return ok && isGivenUp(addresses.First, own, theirs) && isGivenUp(addresses.Last, own, theirs)
	}
	var stale []string
	scan := func(r ref, config map[string]string, devices map[string]map[string]string) {
		if slices.ContainsFunc(addressesIn(config, devices), isFormer) {
			stale = append(stale, r.String())
		}
	}
	for _, profile := range p.own.Profiles {
		scan(ref{kindProfile, profile.Project, profile.Name}, profile.Config, profile.Devices)
	}
	for _, i := range p.own.Instances {
		scan(ref{kindInstance, i.Project, i.Name}, i.Config, i.Devices)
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

// addressPatterns match the IPv4 and the IPv6 addresses in a text, and some other words.
var addressPatterns = []*regexp.Regexp{regexp.MustCompile(`\d+(\.\d+){3}(/\d+\b)?`), regexp.MustCompile(`[[:xdigit:]]+:[[:xdigit:]:]+(/\d+\b)?`)}

// addressesIn returns what looks like an address or a subnet in the values that users have set.
func addressesIn(config map[string]string, devices map[string]map[string]string) (found []string) {
	for _, values := range append(slices.Collect(maps.Values(devices)), config) {
		for key, value := range values {
			for _, pattern := range addressPatterns {
				if !strings.HasPrefix(key, "volatile.") {
					found = append(found, pattern.FindAllString(value, -1)...)
				}
			}
		}
	}
	return found
}
