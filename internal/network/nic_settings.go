package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"reflect"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// Settings are what can change of an interface while the container has it. They concern the end that stays on this
// machine, so only bridged and p2p interfaces have them.
type Settings struct {
	Host Host
	// Pick has ranges of IPv4 addresses, as Given returns them. If it is set, and the host has no address, one of them is
	// kept for the interface.
	Pick string
	// Ingress is the most that the container receives, and Egress the most that it sends, in bytes per second. 0 is no
	// limit.
	Ingress, Egress int64
	// Routes are subnets that this machine finds behind the container.
	Routes []string
	Filter Filter
	// Isolated interfaces do not reach other isolated ones on their bridge.
	Isolated bool
	// Unplugged interfaces have no carrier, as if the cable were out.
	Unplugged bool
}

// keeps reports whether a container can keep its interface when it is to be other, because only their settings differ.
func (n NIC) keeps(other NIC) bool {
	n.Settings, other.Settings = Settings{}, Settings{}
	return reflect.DeepEqual(n, other)
}

// Adjust gives an interface that a container has other settings. It returns false, and changes nothing, if something else
// differs, too: then the container must give the interface back and get a new one. If Adjust is cut off, it can be
// repeated, and Unplug finds everything.
func (m *Manager) Adjust(ctx context.Context, n NIC) (done bool, err error) {
	defer m.nics.Lock(n.Container)()
	note, ok, err := m.notedNIC(n.Container, n.Device)
	if n.Kind == "physical" && note.NIC.Kind == "bridged" { // the parent is a bridge; see plug
		n.Kind = "bridged"
	}
	if err != nil || !ok || !note.NIC.keeps(n) {
		return false, explain(err)
	}
	if n.Settings.Pick != "" && n.Settings.Pick == note.NIC.Settings.Pick && n.Settings.Host.IPv4 == "" {
		n.Settings.Host.IPv4 = note.NIC.Settings.Host.IPv4
	}
	if !note.Changing && reflect.DeepEqual(note.NIC, n) {
		return true, nil
	}
	err = m.adjust(ctx, note, n)
	return err == nil, explain(err)
}

func (m *Manager) adjust(ctx context.Context, note nicNote, n NIC) error {
	former, hostName := note.NIC, note.Plugged.HostName
	// Until the former settings are gone, both are noted.
	note.NIC = n
	note.NIC.Settings.Routes = slices.Concat(n.Settings.Routes, former.Settings.Routes)
	note.Filtered, note.Changing = note.Filtered || len(n.rules()) > 0, true
	if err := m.noteNIC(note); err != nil {
		return err
	}
	if len(n.rules()) == 0 && note.Filtered {
		if err := m.removeFilter(ctx, hostName); err != nil {
			return err
		}
	}
	if err := m.unset(former, hostName, n.Settings); err != nil {
		return err
	}
	if err := m.keepAddress(&note); err != nil {
		return err
	}
	n.Settings.Host = note.NIC.Settings.Host
	if err := m.set(ctx, n, hostName); err != nil {
		return err
	}
	note.NIC, note.Filtered, note.Changing = n, len(n.rules()) > 0, false
	return m.noteNIC(note)
}

// set makes the settings of an interface count. It is harmless when repeated.
func (m *Manager) set(ctx context.Context, n NIC, hostName string) error {
	if hostName == "" {
		return nil
	}
	outer, err := linkByName(hostName)
	if err != nil {
		return err
	}
	if n.Kind == "bridged" {
		if err := netlink.LinkSetIsolated(outer, n.Settings.Isolated); err != nil {
			return fmt.Errorf("isolate %s: %w", hostName, err)
		}
	}
	if err := m.filter(ctx, n, hostName); err != nil {
		return err
	}
	if err := limitIngress(outer, n.Settings.Ingress); err != nil {
		return fmt.Errorf("limit what %s receives: %w", n.Device, err)
	}
	if err := m.addHost(n); err != nil {
		return err
	}
	if !n.Settings.Unplugged {
		err = netlink.LinkSetUp(outer)
	} else if err = netlink.LinkSetDown(outer); n.Parent == "" {
		return err // no route leads through an interface that is down
	}
	if err != nil {
		return err
	}
	return addRoutes(n, hostName)
}

// RefreshCarrier must be called after a NIC has moved into its container. The kernel computes the operational state
// only when the carrier changes, so a disconnected NIC would keep "lowerlayerdown" from the host instead of "down".
func (m *Manager) RefreshCarrier(container, device string) error {
	defer m.nics.Lock(container)()
	note, _, err := m.notedNIC(container, device)
	if err != nil || !note.NIC.Settings.Unplugged || note.Plugged.HostName == "" {
		return err
	}
	outer, err := find(note.Plugged.HostName)
	if err != nil || outer == nil {
		return err
	}
	return errors.Join(netlink.LinkSetUp(outer), netlink.LinkSetDown(outer))
}

// unset removes the routes and the host that set has added, apart from those that next has, too.
func (m *Manager) unset(n NIC, hostName string, next Settings) error {
	gone := n
	gone.Settings.Routes = slices.DeleteFunc(slices.Clone(n.Settings.Routes), func(r string) bool { return slices.Contains(next.Routes, r) })
	problems := removeRoutes(gone, hostName)
	if n.Settings.Host != next.Host {
		problems = errors.Join(problems, m.removeHost(n))
	}
	return problems
}

// limitIngress limits what goes through an interface to the container, in bytes per second.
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

// burstOf returns how many bytes may come at once where so many bytes per second are the limit.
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
			return api.Errorf(api.Conflict, "The route to %s cannot be added: %v", subnet, err)
		}
	}
	return nil
}

// addRoute adds a route that may be there already. It never takes the place of one that leads elsewhere.
func addRoute(route *netlink.Route) error {
	err := netlink.RouteAdd(route)
	if !errors.Is(err, syscall.EEXIST) {
		return err
	}
	same, unknown := netlink.RouteListFiltered(netlink.FAMILY_ALL, route, netlink.RT_FILTER_DST|netlink.RT_FILTER_OIF)
	if unknown != nil || len(same) > 0 {
		return unknown
	}
	return errors.New("this machine has another one")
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

// quiet switches IPv6 off on the end of a bridged interface that stays here: the machine has its address on the bridge.
func quiet(hostName string) error {
	err := sysctl("net/ipv6/conf/"+hostName+"/disable_ipv6", "1")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
