package acls

import (
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/isolation"
)

// planFor returns the desired state of a member's host.
func planFor(view *state.View, member string) network.ACLs {
	plan := network.ACLs{Rules: map[string]network.ACL{}, AddressSets: map[string][]string{}, Networks: map[string]network.ACLNetwork{}}
	for _, a := range state.ACLs.List(view, api.DefaultProject) {
		plan.Rules[a.Name] = network.ACL{Ingress: a.Ingress, Egress: a.Egress}
	}
	for _, s := range state.AddressSets.List(view, api.DefaultProject) {
		plan.AddressSets[s.Name] = s.Addresses
	}
	for _, e := range view.Entities(state.EntityNetwork) {
		if _, ok := e.Members[member]; ok && network.TraitsOf(e.Type).OwnsBridge && !e.Deleting {
			plan.Networks[e.Name] = networkOf(view, e)
		}
	}
	instances := view.InstancesOn(member)
	if len(plan.Rules) > 0 { // the NICs of other members are subjects, and may be the first with an ACL on their network
		instances = view.Instances("")
	} else {
		for _, project := range view.ClosedProjects() { // a confined NIC reaches those of its project on other members
			instances = slices.Concat(instances, view.Instances(project))
		}
	}
	resolver := nicResolver{view: view, inherited: map[string]map[string]bridgedNIC{}}
	for _, i := range instances {
		addNICs(plan.Networks, view, i, resolver.nicsOf(i), member)
	}
	if len(view.ClosedProjects()) > 0 {
		plan.MemberRules = isolation.MemberRules(view, member)
	}
	return plan
}

func networkOf(view *state.View, e *state.Entity) network.ACLNetwork {
	policy, _ := view.ACLPolicyOf(e.Project, map[string]string{"type": "nic", "network": e.Name}) // see resolve
	policy.Project = ""                                                                           // the NICs may be those of any project
	n := network.ACLNetwork{
		ID: e.ID, Config: network.Normalize(e.Type, e.Config), Filtered: policy.Filters(), Policy: PolicyOf(policy),
		NICs: map[network.NICKey]network.ACLNIC{},
	}
	for _, m := range view.Members() {
		if endpoint, ok := view.HostEndpoint(e.ID, m.ID); ok {
			n.Hosts = append(n.Hosts, addressesOf(endpoint)...)
		}
	}
	return n
}

// A bridgedNIC is a device on a managed bridge, with its policy.
type bridgedNIC struct {
	bridge *state.Entity
	policy network.Policy
}

// A nicResolver finds the bridged NICs of the instances in one view. Most instances have theirs from the same few profiles, so it
// resolves each list of profiles once.
type nicResolver struct {
	view *state.View
	// inherited has the NICs that a list of profiles provides, by project and list.
	inherited map[string]map[string]bridgedNIC
}

// nicsOf returns the bridged NICs of an instance by name. The caller must not change the map.
func (r nicResolver) nicsOf(i *state.Instance) map[string]bridgedNIC {
	key := i.Project + "\x00" + strings.Join(i.Profiles, "\x00")
	inherited, ok := r.inherited[key]
	if !ok {
		_, devices := r.view.Expand(&state.Instance{Project: i.Project, Profiles: i.Profiles})
		inherited = r.resolve(i.Project, devices)
		r.inherited[key] = inherited
	}
	if len(i.Devices) == 0 {
		return inherited
	}
	nics := r.resolve(i.Project, i.Devices)
	for name, nic := range inherited {
		if _, overridden := i.Devices[name]; !overridden {
			nics[name] = nic
		}
	}
	return nics
}

// resolve returns those of the devices that are on a managed bridge.
func (r nicResolver) resolve(project string, devices map[string]map[string]string) map[string]bridgedNIC {
	nics := map[string]bridgedNIC{}
	for name, device := range devices {
		bridge := r.view.BridgeOf(project, device)
		if bridge == nil {
			continue
		}
		policy, err := r.view.ACLPolicyOf(project, device) // with an error, the policy drops everything
		nic := bridgedNIC{bridge: bridge, policy: PolicyOf(policy)}
		if err != nil {
			nic.policy.Fault = api.AsError(err).Message
		}
		nics[name] = nic
	}
	return nics
}

// addNICs adds those NICs of an instance that concern a member to their networks.
func addNICs(networks map[string]network.ACLNetwork, view *state.View, i *state.Instance, nics map[string]bridgedNIC, member string) {
	for name, bridged := range nics {
		bridge, nic := bridged.bridge, network.ACLNIC{Policy: bridged.policy}
		n, ok := networks[bridge.Name]
		if !ok {
			continue
		}
		// An earlier release has stored any name on a NIC that it never started, which must not affect the neighbors.
		n.Filtered = n.Filtered || nic.Policy.Filters() && (nic.Policy.Fault == "" || i.Running)
		if endpoint, ok := view.EndpointOf(i.ID, name); ok && endpoint.NetworkID == bridge.ID {
			nic.HWAddr, nic.Addresses = endpoint.HWAddr, addressesOf(endpoint)
		}
		if i.MemberID == member || bridge.IsOverlay() {
			n.NICs[network.NICKey{Container: i.ID, Device: name}] = nic
			n.Confining = n.Confining || nic.Policy.Project != ""
		}
		networks[bridge.Name] = n
	}
}

// addressesOf includes the former addresses that a running container may still use.
func addressesOf(e *state.Endpoint) []netip.Addr {
	var addresses []netip.Addr
	for _, text := range append([]string{e.IPv4, e.IPv6}, strings.Fields(e.Reserved)...) {
		if a, err := netip.ParseAddr(text); err == nil {
			addresses = append(addresses, a)
		}
	}
	return addresses
}

// PolicyOf translates the policy of a NIC for the host.
func PolicyOf(p state.ACLPolicy) network.Policy {
	policy := network.Policy{Ingress: network.Default(p.Ingress), Egress: network.Default(p.Egress), Project: p.Project}
	for _, a := range p.ACLs {
		policy.ACLs = append(policy.ACLs, a.Name)
	}
	return policy
}

// BridgesOf returns the managed bridges of some devices, and for each whether a NIC on it has a policy. It is the argument of
// Service.Check, and nil in a cluster without ACLs, unless the project is closed.
func BridgesOf(view *state.View, project string, devices map[string]map[string]string) map[string]bool {
	if !inUse(view) && !view.IsClosed(project) {
		return nil
	}
	bridges := map[string]bool{}
	for _, device := range devices {
		if bridge := view.BridgeOf(project, device); bridge != nil {
			policy, _ := view.ACLPolicyOf(project, device) // the member reports the error when it validates the device
			bridges[bridge.Name] = bridges[bridge.Name] || policy.Filters() || policy.Project != ""
		}
	}
	return bridges
}

func inUse(view *state.View) bool { return len(state.ACLs.List(view, api.DefaultProject)) > 0 }

// DifferIn reports whether two sets of devices differ in their ACL keys.
func DifferIn[Device ~map[string]string](before, after map[string]Device) bool {
	for _, devices := range []map[string]Device{before, after} {
		for name := range devices {
			if !state.SameACLKeys(before[name], after[name]) {
				return true
			}
		}
	}
	return false
}
