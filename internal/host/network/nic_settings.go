package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/api"
	"incusd/internal/base/durable"
)

// Settings are the properties of a NIC that can change while it is attached. They apply to the host end, so only
// bridged and p2p interfaces have them.
type Settings struct {
	Host Host
	// Pick holds IPv4 ranges, as DHCPRanges returns them. If it is set and Host has no address, one is allocated from
	// them.
	Pick string
	// Ingress and Egress limit the rates at which the container receives and sends, in bytes per second; 0 for no
	// limit.
	Ingress, Egress int64
	// Routes are subnets that the host routes to the container.
	Routes []string
	Filter Filter
	// Policy applies until SetACLs names the NIC, as after a hot-plug.
	Policy Policy `json:",omitzero"`
	// Isolated interfaces do not reach other isolated ones on their bridge.
	Isolated bool
	// Unplugged interfaces have no carrier.
	Unplugged bool
}

// keeps reports whether a NIC can become other without being replaced, because only their Settings differ.
func (n NIC) keeps(other NIC) bool {
	n.Settings, other.Settings = Settings{}, Settings{}
	return reflect.DeepEqual(n, other)
}

// Adjust changes the Settings of an attached NIC. If anything else differs, it returns false and changes nothing: the
// NIC must then be replaced. An interrupted Adjust can be repeated, and Unplug finds all its resources.
func (m *Manager) Adjust(ctx context.Context, n NIC) (done bool, err error) {
	m.acls.plugging.RLock()
	defer m.acls.plugging.RUnlock()
	defer m.nics.Lock(n.Container)()
	record, ok, err := m.readNICRecord(n.Container, n.Device)
	if n.Kind == "physical" && record.NIC.Kind == "bridged" { // the parent is a bridge; see plug
		n.Kind = "bridged"
	}
	if err != nil || !ok || !record.NIC.keeps(n) {
		return false, explain(err)
	}
	if n, err = m.withReservation(n); err != nil {
		return false, err
	}
	if n.Settings.Pick != "" && n.Settings.Pick == record.NIC.Settings.Pick && n.Settings.Host.IPv4 == "" {
		n.Settings.Host.IPv4 = record.NIC.Settings.Host.IPv4
	}
	if !record.Changing && reflect.DeepEqual(record.NIC, n) {
		return true, nil
	}
	if err := m.checkTargets(n); err != nil {
		return false, err
	}
	err = m.adjust(ctx, record, n)
	return err == nil, explain(err)
}

func (m *Manager) adjust(ctx context.Context, record nicRecord, n NIC) error {
	former, hostName := record.NIC, record.Plugged.HostName
	// Both settings are recorded until the old ones are removed.
	record.NIC = n
	record.NIC.Settings.Routes = slices.Concat(n.Settings.Routes, former.Settings.Routes)
	record.Filtered, record.Changing = record.Filtered || len(n.rules()) > 0, true
	if err := m.writeNICRecord(record); err != nil {
		return err
	}
	if len(n.rules()) == 0 && record.Filtered {
		if err := m.removeFilter(ctx, hostName); err != nil {
			return err
		}
	}
	if err := m.unset(former, hostName, n.Settings); err != nil {
		return err
	}
	if err := m.allocateAddress(&record, true); err != nil {
		return err
	}
	n.Settings.Host = record.NIC.Settings.Host
	had := m.filteredAddresses(hostName)
	if err := m.set(ctx, n, hostName); err != nil {
		return err
	}
	if len(had) > 0 { // the first ACL on a bridge ends no connection
		m.dropInheritedFlows(gained(had, m.filteredAddresses(hostName)))
	}
	record.NIC, record.Filtered, record.Changing = n, len(n.rules()) > 0, false
	return m.writeNICRecord(record)
}

// set applies the settings of a NIC. It is idempotent.
func (m *Manager) set(ctx context.Context, n NIC, hostName string) error {
	if hostName == "" {
		return nil
	}
	outer, err := linkByName(hostName)
	if err != nil {
		return err
	}
	if n.Kind == "bridged" {
		if err := m.enforce(ctx, n, hostName); err != nil {
			return err
		}
		if err := netlink.LinkSetIsolated(outer, n.Settings.Isolated); err != nil {
			return fmt.Errorf("isolate %s: %w", hostName, err)
		}
	}
	if err := m.filter(ctx, n, hostName); err != nil {
		return err
	}
	if err := limitIngress(outer, n.Settings.Ingress); err != nil {
		return fmt.Errorf("set the ingress limit of %s: %w", n.Device, err)
	}
	if err := m.addHost(n); err != nil {
		return err
	}
	if !n.Settings.Unplugged {
		err = netlink.LinkSetUp(outer)
	} else {
		err = netlink.LinkSetDown(outer)
		if n.Parent == "" {
			return err // no route leads through an interface that is down
		}
	}
	if err != nil {
		return err
	}
	if err := m.checkNICRoutes(ctx, n, hostName); err != nil {
		return err
	}
	return addRoutes(n, hostName)
}

// RefreshCarrier must be called after a NIC has moved into its container. The kernel computes the operational state
// only when the carrier changes, so a disconnected NIC would keep "lowerlayerdown" from the host instead of "down".
func (m *Manager) RefreshCarrier(container, device string) error {
	defer m.nics.Lock(container)()
	record, _, err := m.readNICRecord(container, device)
	if err != nil || !record.NIC.Settings.Unplugged || record.Plugged.HostName == "" {
		return err
	}
	outer, err := find(record.Plugged.HostName)
	if err != nil || outer == nil {
		return err
	}
	return errors.Join(netlink.LinkSetUp(outer), netlink.LinkSetDown(outer))
}

// unset removes the routes and the host entry that set has added, except those that next also has.
func (m *Manager) unset(n NIC, hostName string, next Settings) error {
	gone := n
	gone.Settings.Routes = slices.DeleteFunc(slices.Clone(n.Settings.Routes), func(r string) bool { return slices.Contains(next.Routes, r) })
	problems := removeRoutes(gone, hostName)
	if n.Settings.Host != next.Host {
		problems = errors.Join(problems, m.removeHost(n))
	}
	return problems
}

// limitIngress limits the traffic through an interface to the container, in bytes per second.
func limitIngress(outer netlink.Link, rate int64) error {
	attrs := netlink.QdiscAttrs{LinkIndex: outer.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT}
	if rate == 0 {
		err := netlink.QdiscDel(&netlink.GenericQdisc{QdiscAttrs: attrs, QdiscType: "tbf"})
		if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.EINVAL) {
			return nil // there was no limit
		}
		return err
	}
	burst := burstOf(rate)
	return netlink.QdiscReplace(&netlink.Tbf{
		QdiscAttrs: attrs, Rate: uint64(rate), Buffer: netlink.Xmittime(uint64(rate), uint32(burst)),
		Limit: uint32(min(burst+rate/10, 1<<31)), // a packet waits for 100 milliseconds at most
	})
}

// burstOf returns the burst size in bytes for a rate in bytes per second.
func burstOf(rate int64) int64 { return min(max(rate/50, 64<<10), 1<<30) }

// routeOf returns a route to a subnet behind the container: through the bridge or, without one, the interface itself.
func routeOf(n NIC, hostName, subnet string) (*netlink.Route, error) {
	_, to, err := net.ParseCIDR(subnet)
	if err != nil {
		return nil, err
	}
	through := hostName
	if n.Parent != "" {
		through = n.Parent
	}
	link, err := find(through)
	if err != nil || link == nil {
		return nil, err
	}
	return linkRoute(link, to), nil
}

func addRoutes(n NIC, hostName string) error {
	for _, subnet := range n.Settings.Routes {
		route, err := routeOf(n, hostName, subnet)
		if err != nil {
			return err
		}
		if err := addRoute(route); err != nil {
			return api.Errorf(api.Conflict, "Cannot add the route to %s: %v", subnet, err)
		}
	}
	return nil
}

// addRoute adds a route unless it exists. It never replaces a route with another next hop.
func addRoute(route *netlink.Route) error {
	err := netlink.RouteAdd(route)
	if !errors.Is(err, syscall.EEXIST) {
		return err
	}
	same, unknown := netlink.RouteListFiltered(netlink.FAMILY_ALL, route, netlink.RT_FILTER_DST|netlink.RT_FILTER_OIF)
	if unknown != nil || len(same) > 0 {
		return unknown
	}
	return errors.New("the host has a conflicting route")
}

func removeRoutes(n NIC, hostName string) error {
	for _, subnet := range n.Settings.Routes {
		route, err := routeOf(n, hostName, subnet)
		if err != nil {
			return err
		}
		if route == nil {
			continue // it has gone with the interface
		}
		if err := netlink.RouteDel(route); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("remove the route to %s: %w", subnet, err)
		}
	}
	return nil
}

// disableIPv6 disables IPv6 on the host end of a bridged interface: the host's address is on the bridge.
func disableIPv6(hostName string) error {
	return durable.IgnoreMissing(sysctl("net/ipv6/conf/"+hostName+"/disable_ipv6", "1"))
}
