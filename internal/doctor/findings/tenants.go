package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

// A Tenant is a restricted project with instances.
type Tenant struct {
	Project string
	// Networks has the networks that the project may use.
	Networks []TenantNetwork
	// Bypass is a key of the project whose value "allow" lets it get around the isolation of networks; empty if there is none.
	Bypass string
	// Foreign has, by network, the instances and profiles that are attached to an isolated network of other projects.
	Foreign map[string][]string
}

// A TenantNetwork is a managed network.
type TenantNetwork struct {
	Name string
	// Routed is true if its containers can open connections to the other routed networks.
	Routed bool
	// Filtered is true if it has ACLs. An administrator has then chosen what reaches its containers.
	Filtered bool
}

// An OpenProject is a restricted project whose keys weaken the defaults for its networks.
type OpenProject struct {
	Project string
	// Networks has the networks in restricted.networks.access that are not isolated, or that other projects list too.
	Networks []string
	// Unfiltered is true if its containers can send from any address.
	Unfiltered bool
}

func (d *diagnosis) tenants() {
	d.openProjects()
	d.foreignNetworks()
	d.connectedTenants()
	d.hostNames()
}

// hostNames reports notices, because an administrator may have chosen the key. The upgrade to store format 6 sets it too.
func (d *diagnosis) hostNames() {
	for _, name := range d.HostNamesServed {
		d.add(api.SeverityNotice, HostNamesServed, nil, fmt.Sprintf("The network %s serves the hosts' /etc/hosts to tenants", name),
			fmt.Sprintf("unless its containers need those names, run `incus network unset %s dns.include_hosts`", name))
	}
}

// openProjects reports notices, because an administrator may have chosen these keys. The upgrade to store format 6 sets them too.
func (d *diagnosis) openProjects() {
	for _, p := range d.OpenProjects {
		var effects, commands []string
		add := func(key, effect string) {
			effects = append(effects, effect)
			commands = append(commands, fmt.Sprintf("`incus project unset %s %s`", p.Project, key))
		}
		if len(p.Networks) > 0 {
			add("restricted.networks.access", "may reach the hosts or other projects on "+firstNames(p.Networks))
		}
		if p.Unfiltered {
			add("restricted.networks.filtering", "can take the addresses of others")
		}
		d.add(api.SeverityNotice, ProjectOpen, nil, fmt.Sprintf("The restricted project %s %s", p.Project, strings.Join(effects, ", and ")),
			"unless the project needs that, run "+strings.Join(commands, " and "))
	}
}

// foreignNetworks reports the attachments that would be refused if they were new.
func (d *diagnosis) foreignNetworks() {
	for _, t := range d.Tenants {
		for _, name := range slices.Sorted(maps.Keys(t.Foreign)) {
			d.add(api.SeverityWarning, ForeignNetwork, nil,
				fmt.Sprintf("The restricted project %s is attached to the isolated network %s, which belongs to other projects: %s",
					t.Project, name, firstNames(slices.Sorted(slices.Values(t.Foreign[name])))),
				fmt.Sprintf("move those NICs to another network or, to share %s, list it in restricted.networks.access of %s",
					name, t.Project))
		}
	}
}

// connectedTenants reports the restricted projects that can reach each other. These are notices, because that may be intended.
func (d *diagnosis) connectedTenants() {
	if len(d.Tenants) < 2 {
		return
	}
	report := func(cause, next string) { d.add(api.SeverityNotice, ProjectsConnected, nil, cause, next) }
	users := map[string][]string{}
	routedNetworks, routedProjects := map[string]bool{}, map[string]bool{}
	hasOpenTarget := false
	for _, t := range d.Tenants {
		for _, n := range t.Networks {
			if !n.Filtered {
				users[n.Name] = append(users[n.Name], t.Project)
			}
			if n.Routed {
				hasOpenTarget = hasOpenTarget || !n.Filtered
				routedNetworks[n.Name] = true
				routedProjects[t.Project] = true
			}
		}
		if t.Bypass != "" {
			report(fmt.Sprintf("The restricted project %s can reach other projects, because it has %s=allow", t.Project, t.Bypass),
				fmt.Sprintf("run `incus project unset %s %s`", t.Project, t.Bypass))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if len(users[name]) > 1 {
			report(fmt.Sprintf("The restricted projects %s can reach each other on the network %s", firstNames(users[name]), name),
				"close each with `incus project unset PROJECT restricted.networks.access`, list a network of its own in that key, "+
					"or set security.acls on the network")
		}
	}
	if hasOpenTarget && len(routedNetworks) > 1 && len(routedProjects) > 1 {
		report(fmt.Sprintf("The restricted projects %s can reach each other, because the hosts route between the networks %s",
			firstNames(slices.Sorted(maps.Keys(routedProjects))), firstNames(slices.Sorted(maps.Keys(routedNetworks)))),
			"run `incus network set NETWORK security.isolated=true` for each")
	}
}

// firstNames joins up to ten names, and counts the others.
func firstNames(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
