package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/aclrule"
)

// The rules of a NIC's ACLs are merged with those of its network, and the name of an ACL may be a subject that other ACLs
// trust. So attaching an ACL grants access, and a restricted project can attach only those that an administrator has listed.

const restrictedACLs = "restricted.networks.acls"

func (p *Project) grantedACLs() []string { return api.ParseList(p.Config[restrictedACLs]) }

// aclRestriction returns why a restricted project must not have the ACL keys of a NIC; nil if it may.
func (p *Project) aclRestriction(device map[string]string) *api.Error {
	names := api.ParseList(device[ACLsKey])
	for _, name := range names {
		if !slices.Contains(p.grantedACLs(), name) {
			return forbidden("Network ACL %.80q not allowed in project", name).
				WithHint("an administrator can allow it with the key %s of project %q", restrictedACLs, p.Name)
		}
	}
	if len(names) > 0 && device["ipv4.routes"]+device["ipv6.routes"] != "" {
		return forbidden("Routes to network devices with ACLs are forbidden").
			WithHint("the routed subnets would get the access of the ACLs; unset ipv4.routes and ipv6.routes")
	}
	for _, direction := range []aclrule.Direction{aclrule.Ingress, aclrule.Egress} {
		action, logged := aclDefaultKeys(direction)
		if isLogged, isSet := api.ParseBool(device[logged]); device[action] == aclrule.Allow || isSet && !isLogged {
			return forbidden("Weakening the default for %s traffic is forbidden", direction).
				WithHint("unset %s and %s; an administrator can set them on the network", action, logged)
		}
	}
	return nil
}

// nicViolations returns the NICs of an inventory that break the restrictions of a project on ACLs and filters.
func (tx *readTx) nicViolations(p *Project, h inventory) []violation {
	if !p.restricted() || !tx.has(featureACLs) {
		return nil
	}
	var out []violation
	check := func(kind string, owner *Profile) {
		for _, name := range slices.Sorted(maps.Keys(owner.Devices)) {
			device := owner.Devices[name]
			why := cmp.Or(p.aclRestriction(device), tx.filteringRestriction(p, device), tx.confinementRestriction(p, device))
			if why != nil && device["type"] == "nic" {
				err := forbidden("Invalid device %q on %s %q of project %q: %s", name, kind, owner.Name, p.Name, why.Message).
					WithHint("%s", why.Hint)
				out = append(out, violation{
					what: strings.Join([]string{"nic", kind, owner.Name, name, why.Message, hashOf(device)}, separator), err: err,
					ruleErr: forbidden("Conflict detected when changing the restrictions of project %q: %s", p.Name, err.Message).
						WithHint("change that device first: %s", why.Hint),
				})
			}
		}
	}
	for _, profile := range h.profiles {
		check("profile", profile)
	}
	for _, i := range h.instances {
		if !i.deleting {
			check("instance", i.Profile)
		}
	}
	return out
}
