package findings

import (
	"fmt"

	"incusd/api"
)

// forwards reports the forwards that lead nowhere. The target of a cluster-wide forward may be a guest that only its own member
// reaches, so all members must agree.
func (d *diagnosis) forwards() {
	hosts, votes := 0, map[api.DeadTarget]int{}
	for _, m := range d.Members {
		if !m.Witness {
			hosts++
		}
	}
	for _, m := range d.reported() {
		for _, address := range m.Report.WithheldAddresses {
			d.add(api.SeverityWarning, ForwardDead, []string{m.Name},
				fmt.Sprintf("%s does not announce the forward %s, because it reaches another member at that address", m.Name, address),
				"delete the forward, and create it with an unused address of the members' LAN")
		}
		for _, t := range m.Report.DeadTargets {
			votes[t]++
			if !t.ClusterWide {
				d.deadTarget(t, []string{m.Name}, m.Report.Name)
			} else if votes[t] == hosts {
				d.deadTarget(t, nil, "")
			}
		}
	}
}

// deadTarget adds the finding for a target. owner is the cluster member that the forward belongs to, if any.
func (d *diagnosis) deadTarget(t api.DeadTarget, members []string, owner string) {
	args, where := t.Network+" "+t.Listen+api.ProjectFlag(t.Project), "network "+t.Network
	if owner != "" {
		args, where = args+" --target "+owner, where+" on "+owner
	}
	if t.Target == "" {
		d.add(api.SeverityNotice, ForwardDead, members, fmt.Sprintf("The forward %s of %s has no target", t.Listen, where),
			fmt.Sprintf("add one with `incus network forward port add %s tcp PORTS INSTANCE`", args))
		return
	}
	d.add(api.SeverityWarning, ForwardDead, members,
		fmt.Sprintf("The forward %s of %s leads to %s, where nothing answers and no instance has a fixed address", t.Listen, where, t.Target),
		fmt.Sprintf("start, import or move back the instance that had the address, or replace the address with an instance's name: "+
			"`incus network forward edit %s`", args))
}
