package merge

import (
	"maps"
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

func (p *planner) importInstances() {
	// On an overlay, the instances whose addresses are in use or static come before those that may get any.
	hasStatic := map[string]bool{}
	p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
		hasStatic[i.ID] = hasStatic[i.ID] || slices.ContainsFunc(addressKeys, func(key string) bool { return device[key] != "" })
	})
	isFixed := func(i state.Instance) bool { return hasStatic[i.ID] || i.Running && !p.restarts[i.ID] }
	isFree := func(i state.Instance) bool { return !isFixed(i) }
	for _, own := range slices.Concat(collect.Filter(p.own.Instances, isFixed), collect.Filter(p.own.Instances, isFree)) {
		r := ref{kindInstance, own.Project, own.Name}
		p.nameInstance(r, &own)
		p.importInstance(r, &own)
		p.importSnapshots(r, own.ID)
	}
	p.planRestarts()
}

// nameInstance resolves the name of an instance that the cluster has too.
func (p *planner) nameInstance(r ref, own *state.Instance) {
	isFree := func(name string) bool {
		theirs, exists := p.cluster.InstanceNamed(p.projectName(own.Project), name)
		return !exists || theirs.ID == own.ID // the import refuses a clone
	}
	cause := "is"
	if !isFree(p.nameOf(r)) {
		free := p.freeName(r, isFree)
		if !p.suggest(r, free) {
			p.conflict(r, api.Errorf(api.Conflict, "the cluster has an instance %q", p.nameOf(r)).WithHint("%s", r.renameHint(free)))
			p.restarts[own.ID] = true // as it will after the remedy
			return
		}
		cause = "the name is taken;"
	}
	switch name := p.nameOf(r); {
	case name == own.Name:
		return
	case own.Running:
		p.describe(r, "%s renamed to %q, and restarts", cause, name)
	default:
		p.describe(r, "%s renamed to %q", cause, name)
	}
	p.restarts[own.ID] = true
}

func (p *planner) importInstance(r ref, own *state.Instance) {
	w := p.rewriterIn(own.Project)
	config, devices := p.expand(own)
	body := state.ImportedInstance{Row: *own, Expanded: state.HashExpanded(config, w.devices(devices))}
	row := &body.Row
	row.Project, row.Name, row.MemberID = p.projectName(own.Project), p.nameOf(r), p.req.MemberID
	row.Profiles = append([]string{}, collect.Map(own.Profiles, w.profile)...)
	row.Devices = w.devices(own.Devices)
	if !p.cluster.Has(state.FeatureStartedWith) { // a member of release 0.5.0 could not decode these fields
		row.StartedWith, row.TestedKeys = nil, ""
	}
	if row.Name != own.Name {
		body.FormerName = own.Name
	}
	body.Addresses, _ = p.rehearsal.View().PlanAddresses(row, p.own.Addresses[own.ID]) // checkAddresses reports the others
	p.checkParents(r, devices)
	p.warnOfBackups(r, config)
	p.add(r, w.needs, state.JoinImport{Instance: &body})
	p.checkAddresses(r, own)
	p.checkNICs(r, own.ID)
}

// checkNICs reports an imported instance with a NIC that the keys of the cluster's network would keep from starting.
func (p *planner) checkNICs(r ref, id string) {
	view := p.rehearsal.View()
	i, exists := view.Instance(id)
	if !exists || p.failed[r.String()] {
		return
	}
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if !spec.IsAttachedNIC(devices[name]) || p.cluster.BridgeOf(i.Project, devices[name]) == nil {
			continue
		}
		if _, err := spec.NIC(view, i, name, devices[name]); err != nil {
			p.conflict(r, api.Errorf(api.Conflict, "its device %q would not work in the cluster: %s", name, api.AsError(err).Message))
		}
	}
}

// checkAddresses reports the addresses that an imported instance has lost on an overlay with its former subnet.
func (p *planner) checkAddresses(r ref, own *state.Instance) {
	view := p.rehearsal.View()
	for _, endpoint := range view.InstanceEndpoints(own.ID) {
		former := p.own.Addresses[own.ID][endpoint.Device]
		overlay, exists := view.Entity(endpoint.NetworkID)
		if !exists || p.failed[r.String()] {
			continue
		}
		for n, now := range []string{endpoint.IPv4, endpoint.IPv6} {
			for _, text := range former {
				address, _ := netip.ParseAddr(text)
				if gatewayOf(overlay, addressKeys[n]).Contains(address) && !slices.Contains(former, now) {
					p.loseAddress(r, own, address, overlay.Name)
				}
			}
		}
	}
}

func (p *planner) loseAddress(r ref, own *state.Instance, address netip.Addr, overlay string) {
	p.lostAddresses[address] = true
	if own.Running && !p.restarts[own.ID] {
		p.conflict(r, api.Errorf(api.Conflict, "its address %s is taken or not assigned on the cluster's network %q", address, overlay).
			WithHint("stop it first; it then gets another address"))
	} else {
		p.describe(r, "gets another address, because %s is taken or not assigned on the network %q", address, overlay)
	}
}

// checkParents reports the NICs on an interface of the host that has the name of a network of the cluster.
func (p *planner) checkParents(r ref, devices map[string]map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		parent := devices[name]["parent"]
		_, key := p.networkOf(r.project, devices[name])
		if theirs, exists := p.rehearsal.View().Network(api.DefaultProject, parent); exists && key == "" && theirs.Type == "bridge" {
			p.conflict(r, api.Errorf(api.Conflict, "its device %q uses the host's interface %q, and the cluster has a bridge of that name", name, parent).
				WithHint("rename the interface or the cluster's network"))
		}
	}
}

func (p *planner) planRestarts() {
	var names []string
	for _, i := range p.own.Instances {
		if p.restarts[i.ID] {
			p.plan.Restarting[i.ID] = 0
		}
		if why, cannot := p.own.Unrestartable[i.ID]; cannot && p.restarts[i.ID] {
			p.conflict(ref{kindInstance, i.Project, i.Name}, api.Errorf(why.Reason, "it must restart, but cannot: %s", why.Message).WithHint("%s", why.Hint))
		}
		if p.restarts[i.ID] && i.Running {
			names = append(names, api.DataItem{Project: i.Project, Name: i.Name}.String())
		}
	}
	p.plan.Restarts = len(names)
	if len(names) > 0 && !p.req.AllowRestart && !p.req.Suggest {
		p.plan.Conflicts = append(p.plan.Conflicts,
			*api.Errorf(api.InUse, "The join would restart %s: %s", textfmt.Count(len(names), "instance"), enumerate(names)).
				WithHint("set allow_restart: true in the cluster section of the preseed, or stop the instances first"))
	}
}
