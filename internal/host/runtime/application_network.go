package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
	"incusd/internal/config/application"
)

const (
	// networkDir, in a container's directory, has networkFile, the name files, and the files of the DHCP clients.
	networkDir = "network"
	// networkFile has the appliedNetwork.
	networkFile = "applied"
)

// A Network is the IP configuration of an application container, which has no programs to configure itself.
type Network struct {
	// NICs are keyed by device.
	NICs map[string]Addressing
	// Nameservers, Search and Domain, where set, replace what the NICs provide.
	Nameservers, Search []string
	Domain              string
	// Hosts are additional entries of /etc/hosts.
	Hosts []application.Host `json:",omitempty"`
}

// Addressing is the IP configuration of one interface.
type Addressing struct {
	Addresses           []netip.Prefix
	Routes              []Route
	Nameservers, Search []string
	// DHCP obtains the IPv4 configuration from the network; with NoGateway, without the default route.
	DHCP, NoGateway bool
	// NoAutoconf ignores IPv6 router advertisements.
	NoAutoconf bool
}

// A Route leads to a subnet through a gateway, or directly if Via is unspecified.
type Route struct {
	To  netip.Prefix
	Via netip.Addr
}

// DefaultRoute returns the default route through a gateway.
func DefaultRoute(gateway netip.Addr) Route {
	return Route{To: netip.PrefixFrom(gateway, 0).Masked(), Via: gateway}
}

// appliedNetwork is the Network that a running container has.
type appliedNetwork struct {
	Network
	Hostname string
	// Links has the Addressing of Network.NICs by interface index, which is new when a device is plugged again.
	Links map[int]Addressing
	// Partial says that the container may lack a part of Links.
	Partial bool
}

func readNetwork(dir string) (applied appliedNetwork, err error) {
	err = durable.ReadJSON(filepath.Join(dir, networkFile), &applied)
	return applied, err
}

// save records the configuration, and rewrites the name files.
func (n appliedNetwork) save(dir string, copies nameCopies) error {
	file := filepath.Join(dir, networkFile)
	text, err := json.Marshal(n)
	if err == nil {
		err = rewrite(file+".new", string(text)) // unlike with replace, the DHCP clients can read it
	}
	if err == nil {
		err = os.Rename(file+".new", file)
	}
	if err != nil {
		return err
	}
	return writeNameFiles(dir, copies)
}

// SetNetwork gives a running application container an IP configuration, after Change has given it the interfaces. It keeps
// what the container has configured by itself. It does nothing for any other container.
func (r *Runtime) SetNetwork(ctx context.Context, name string, n Network) error {
	defer r.locks.Lock(name)()
	return r.setNetwork(ctx, name, n)
}

func (r *Runtime) setNetwork(ctx context.Context, name string, n Network) error {
	init, err := r.init(name)
	if err != nil || init == nil {
		return err
	}
	defer init.Close()
	now, err := r.readRunning(name)
	if err != nil || now.Spec.Application == nil {
		return err
	}
	dir := r.path(name, networkDir)
	old, err := readNetwork(dir)
	if err != nil {
		return err
	}
	next := appliedNetwork{Network: n, Hostname: now.Spec.Hostname, Links: map[int]Addressing{}}
	for device, addressing := range n.NICs {
		index := now.Links[device].Index
		if index == 0 {
			return fmt.Errorf("configure the addresses of device %q: the container lacks its interface", device)
		}
		next.Links[index] = addressing
	}
	copies, err := r.openNameCopies(now.Spec)
	if err != nil && !init.Exited() {
		return fmt.Errorf("open the container's name files: %w", err)
	}
	defer copies.close()
	// Netlink does not hang, and the thread must not outlast init's handle.
	err = onOwnThread(context.WithoutCancel(ctx), func() error {
		if err := init.enterNetwork(); err != nil {
			return err
		}
		return next.apply(dir, old, init, copies)
	})
	if err != nil && !init.Exited() {
		return fmt.Errorf("configure the container's addresses: %w", err)
	}
	return nil
}

// enterNetwork moves the calling thread, which must be dedicated, into the network namespace of the container whose init is p.
func (p *process) enterNetwork() error {
	return p.Control(func(fd int) error { return unix.Setns(fd, unix.CLONE_NEWNET) })
}

// apply changes the network namespace of the calling thread from old to n. It can be repeated after a failure.
func (n appliedNetwork) apply(dir string, old appliedNetwork, init *process, copies nameCopies) error {
	for index := range old.Links {
		if next := n.Links[index]; !next.DHCP || next.NoGateway != old.Links[index].NoGateway {
			if err := (dhcpClient{dir, index}).stop(); err != nil {
				return err
			}
		}
	}
	var problems error
	for index, next := range n.Links {
		if had, known := old.Links[index]; !known || old.Partial || !reflect.DeepEqual(had, next) {
			problems = errors.Join(problems, next.configure(index, had))
		}
	}
	n.Partial = problems != nil
	if err := errors.Join(problems, n.save(dir, copies)); err != nil {
		return err
	}
	for index, addressing := range n.Links {
		if addressing.DHCP {
			if err := (dhcpClient{dir, index}).start(init, copies); err != nil {
				return err
			}
		}
	}
	return nil
}

// configure changes the interface with that index from old to a.
func (a Addressing) configure(index int, old Addressing) error {
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return err
	}
	if err := errors.Join(setAutoconf(link, !a.NoAutoconf), a.apply(link, old, 0)); err != nil {
		return fmt.Errorf("%s: %w", link.Attrs().Name, err)
	}
	return nil
}

func setAutoconf(link netlink.Link, on bool) error {
	value := "0"
	if on {
		value = "1"
	}
	file, err := os.OpenFile("/proc/sys/net/ipv6/conf/"+link.Attrs().Name+"/accept_ra", os.O_WRONLY, 0)
	if err != nil {
		return durable.IgnoreMissing(err) // the interface has no IPv6
	}
	defer file.Close()
	_, err = file.WriteString(value)
	return err
}

// apply replaces the addresses and routes of old. The addresses expire after lifetime, unless that is 0.
func (a Addressing) apply(link netlink.Link, old Addressing, lifetime time.Duration) error {
	for _, route := range old.Routes {
		if !slices.Contains(a.Routes, route) {
			_ = netlink.RouteDel(old.route(link, route)) // the container may have removed it
		}
	}
	for _, address := range old.Addresses {
		if !slices.Contains(a.Addresses, address) {
			_ = netlink.AddrDel(link, &netlink.Addr{IPNet: ipNet(address)}) // likewise
		}
	}
	for _, address := range a.Addresses {
		seconds := int(lifetime.Seconds())
		request := &netlink.Addr{IPNet: ipNet(address), ValidLft: seconds, PreferedLft: seconds}
		if address.Addr().Is6() {
			request.Flags = unix.IFA_F_NODAD // the application could not bind it during the detection
		}
		if err := netlink.AddrReplace(link, request); err != nil {
			return fmt.Errorf("add the address %s: %w", address, err)
		}
	}
	for _, route := range a.Routes {
		if err := netlink.RouteReplace(a.route(link, route)); err != nil {
			return fmt.Errorf("add the route to %s via %s: %w", route.To, route.Via, err)
		}
		if route.To.Bits() == 0 { // the request corrects the gateway's cache, which may have the address's former holder
			_ = netlink.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, IP: route.Via.AsSlice(), Flags: netlink.NTF_USE})
		}
	}
	return nil
}

// route converts a route. Its metric is the interface's index, so each interface can have a default route, and the oldest wins.
func (a Addressing) route(link netlink.Link, r Route) *netlink.Route {
	route := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: ipNet(r.To.Masked()), Priority: link.Attrs().Index}
	if r.Via.IsUnspecified() {
		route.Scope = netlink.SCOPE_LINK
		return route
	}
	route.Gw = r.Via.AsSlice()
	if !r.Via.IsLinkLocalUnicast() && !slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return p.Contains(r.Via) }) {
		route.Flags = int(netlink.FLAG_ONLINK)
	}
	return route
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
