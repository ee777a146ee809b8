package placement

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"incusd/internal/host/proxy"
	"incusd/internal/state"
)

// maxPublished bounds the proxy devices of one instance that placement considers, because it compares them in pairs.
const maxPublished = 64

// publishedPorts returns the valid proxy devices that listen on a port of the host.
func publishedPorts(devices map[string]map[string]string) (all []proxy.Device) {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if devices[name]["type"] != "proxy" || len(all) == maxPublished {
			continue
		}
		if d, err := proxy.Parse(devices[name]); err == nil && !d.InInstance && d.Listen.IP.IsValid() {
			all = append(all, d)
		}
	}
	return all
}

// foreignAddress returns which listen address is the cluster address of another member than m; "" if none.
func foreignAddress(view *state.View, published []proxy.Device, m *state.Member) string {
	for _, d := range published {
		hasAddress := func(m *state.Member) bool {
			address, _ := netip.ParseAddrPort(m.Address) // a host name matches nothing
			return address.Addr() == d.Listen.IP
		}
		if !d.Listen.IP.IsLoopback() && !hasAddress(m) && slices.ContainsFunc(view.Members(), hasAddress) {
			return fmt.Sprintf("%s is the address of another member", d.Listen.IP)
		}
	}
	return ""
}

// takenPort returns which of the ports a running instance publishes on a member; "" if none.
func takenPort(view *state.View, published []proxy.Device, m *state.Member) string {
	for _, i := range view.InstancesOn(m.ID) {
		if !i.Running && i.Phase != state.InstanceCreating {
			continue
		}
		_, devices := view.Expand(i)
		for _, other := range publishedPorts(devices) {
			for _, d := range published {
				if port, found := d.CommonPort(other); found {
					return fmt.Sprintf("another instance publishes port %d", port)
				}
			}
		}
	}
	return ""
}
