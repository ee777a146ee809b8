package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/aclrule"
	"incusd/internal/config/support"
	"incusd/internal/state"
)

// Attaching an ACL has two effects that surprise: without an egress rule it blocks all outgoing connections, and the first
// ACL on a network turns on the address filters of all its NICs. The functions here get a view from before the change.

// maxNamedNICs bounds the NICs that a warning names.
const maxNamedNICs = 10

// warnAboutNetworkACLs warns about a new or changed network.
func (s *Server) warnAboutNetworkACLs(c *call, project, name string, before, after api.ConfigMap) {
	if after[state.ACLsKey] == "" || state.SameACLKeys(before, after) {
		return
	}
	view := s.cfg.Store.Local().View
	owner := view.Owner(project, state.ProjectFeatureNetworks)
	policy := state.ACLPolicy{Egress: state.ACLDefault{Action: after[state.ACLsKey+".default.egress.action"]}}
	for _, acl := range api.ParseList(after[state.ACLsKey]) {
		if a, ok := view.ACL(owner, acl); ok {
			policy.ACLs = append(policy.ACLs, a)
		}
	}
	warnAboutEgress(c, fmt.Sprintf("network %+q", name), policy)
	if bridge, ok := view.Network(owner, name); ok {
		warnAboutFilters(c, view, bridge)
	}
}

// warnAboutNICACLs warns about the new and changed NICs of a profile or an instance.
func warnAboutNICACLs(c *call, view *state.View, project string, before, after map[string]api.ConfigMap) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if state.SameACLKeys(nil, after[name]) || state.SameACLKeys(before[name], after[name]) {
			continue
		}
		policy, err := view.ACLPolicyOf(project, after[name])
		switch {
		case err != nil: // the request is refused
		case !policy.Filters():
			support.Warn(c.Context(), []string{fmt.Sprintf("The keys %s.default.* of device %+q have no effect until the device or its "+
				"network has an ACL; set %[1]s", state.ACLsKey, name)})
		case after[name][state.ACLsKey] != "":
			warnAboutEgress(c, fmt.Sprintf("device %+q", name), policy)
			warnAboutFilters(c, view, view.BridgeOf(project, after[name]))
		}
	}
}

func warnAboutEgress(c *call, subject string, policy state.ACLPolicy) {
	if policy.Egress.Action != aclrule.Allow && !slices.ContainsFunc(policy.ACLs, (*state.ACL).AllowsEgress) {
		support.Warn(c.Context(), []string{fmt.Sprintf("The ACLs of %s allow no egress, which blocks all outgoing connections; "+
			"an administrator can add an egress rule, or set %s.default.egress.action=allow", subject, state.ACLsKey)})
	}
}

// warnAboutFilters names the NICs that get address filters by the first ACL on a bridge, as far as the caller may see them.
func warnAboutFilters(c *call, view *state.View, bridge *state.Entity) {
	if bridge.Config[state.ACLsKey] != "" {
		return
	}
	var filtered []string
	for _, i := range view.Instances("") {
		_, devices := view.Expand(i)
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			device, visible := devices[name], c.caller.mayUse(i.Project) == nil
			nic := fmt.Sprintf("%+q", strings.TrimPrefix(i.Project+"/", defaultName+"/")+i.Name+"/"+name)
			if on := view.BridgeOf(i.Project, device); on == nil || on.ID != bridge.ID {
				continue
			}
			if device[state.ACLsKey] != "" {
				return
			}
			if visible && !view.HasAddressFilters(i.Project, device) {
				filtered = append(filtered, nic)
			}
		}
	}
	if more := len(filtered) - maxNamedNICs; more > 0 {
		filtered = append(filtered[:maxNamedNICs], fmt.Sprintf("and %d more", more))
	}
	if len(filtered) > 0 {
		support.Warn(c.Context(), []string{fmt.Sprintf("With an ACL on it, network %+q filters the MAC and IP addresses of all its NICs, "+
			"which ends nested bridges and IPv6 privacy addresses on: %s", bridge.Name, strings.Join(filtered, ", "))})
	}
}
