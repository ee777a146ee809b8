package evacuation

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/proxy"
	"incusd/internal/state"
)

// proxyObstacles returns the proxy devices of a running instance that listen on an address of its present host. The move would
// stop the container, fail to start it on the target, and bring it back.
func proxyObstacles(view *state.View, i *state.Instance) (all []obstacle) {
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if device["type"] != "proxy" || !i.Running {
			continue
		}
		d, err := proxy.Parse(device)
		ip := d.Listen.IP
		if err != nil || d.InInstance || !ip.IsGlobalUnicast() || existsElsewhere(view, ip, i.MemberID) {
			continue
		}
		wildcard := "0.0.0.0"
		if ip.Is6() {
			wildcard = "[::]"
		}
		ports := device["listen"][strings.LastIndex(device["listen"], ":")+1:]
		all = append(all, obstacle{
			"instance " + describe(i), fmt.Sprintf("device %q listens on %s, an address of this member", name, ip),
			fmt.Sprintf("listen on all addresses, or stop the instance: %s listen=%s:%s:%s%s",
				i.DeviceEditCommand(name), d.Listen.Network, wildcard, ports, api.ProjectFlag(i.Project)),
		})
	}
	return all
}

// existsElsewhere reports whether another member is known to have an address: as its cluster address, or on a managed bridge.
func existsElsewhere(view *state.View, ip netip.Addr, member string) bool {
	for _, e := range view.Entities(state.EntityNetwork) {
		for _, key := range []string{"ipv4.address", "ipv6.address"} {
			if own, err := netip.ParsePrefix(e.Config[key]); err == nil && own.Addr() == ip {
				return true
			}
		}
	}
	return slices.ContainsFunc(view.Hosts(), func(m *state.Member) bool {
		address, err := netip.ParseAddrPort(m.Address)
		return err == nil && m.ID != member && address.Addr() == ip
	})
}

// replicaObstacle describes a replica that cannot leave its holder. able are the members that could hold it but for the
// instance's replication.target.
func replicaObstacle(view *state.View, i *state.Instance, r *state.Replication, able []*state.Member) obstacle {
	what, project := "replica of "+describe(i), api.ProjectFlag(i.Project)
	if len(able) > 0 {
		return obstacle{
			what, fmt.Sprintf("%s=%s allows no other member", state.ReplicationTarget, view.ReplicaTarget(r)),
			fmt.Sprintf("incus config set %s %s=%s%s", i.Name, state.ReplicationTarget, able[0].Name, project),
		}
	}
	without := fmt.Sprintf("incus config unset %s %s%s", i.Name, state.ReplicationInterval, project)
	if i.Config[state.ReplicationInterval] == "" {
		without = fmt.Sprintf("remove %s from its profile", state.ReplicationInterval)
	}
	manual := fmt.Sprintf("incus config set %s replication.failover=manual%s", i.Name, project)
	if config, _ := view.Expand(i); config[state.ReplicationInterval] == "" {
		without = manual
	} else if r.Protection.Auto {
		without = manual + ", then " + without
	}
	return obstacle{what, "no other member can hold it", "add a member, or bring one back into service; to do without a replica: " + without}
}

// renameHint returns the command that frees a volume's name if a member has a volume of that name; otherwise "".
func renameHint(view *state.View, e *state.Entity, m *state.Member) string {
	if !slices.ContainsFunc(view.Volumes(e.Pool, e.Project, e.Name), func(other *state.Entity) bool { return other.Home() == m.ID }) {
		return ""
	}
	return fmt.Sprintf("give it an unused name: incus storage volume rename %s %s NEW-NAME --target %s%s",
		e.Pool, e.Name, view.MemberName(e.Home()), api.ProjectFlag(e.Project))
}
