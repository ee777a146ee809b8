// Package wireguard manages the WireGuard interface of a member's mesh: the kernel's, or that of a wireguard-go process.
//
// The interface outlives the daemon. A route and firewall rules keep the addresses of the mesh off all other interfaces, also while
// the interface is missing, so nothing that is meant for the mesh leaves the host in clear text.
//
// The package knows nothing of members. Its caller serializes all calls except Ping.
package wireguard

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/shared/bounded"
)

const (
	// namePrefix begins the name of each mesh interface.
	namePrefix = "iwg"
	// prefixMetric is the metric that the kernel gives the route of an IPv6 address.
	prefixMetric = 256
)

// An Interface is the mesh interface of one daemon. It need not exist.
type Interface struct {
	name     string
	setChain func(context.Context, network.Chain) error
	// hangs is set while a call of WireGuard has outlasted its timeout.
	hangs atomic.Bool
}

// New returns the interface for a state directory, so that several daemons can share a host. setChain is network.Manager.SetChain.
func New(dir string, setChain func(context.Context, network.Chain) error) *Interface {
	sum := sha256.Sum256([]byte(dir))
	return &Interface{name: fmt.Sprintf("%s%x", namePrefix, sum[:5]), setChain: setChain}
}

// A Config is the desired state of the interface, without its peers.
type Config struct {
	PrivateKey api.Secret
	Port, MTU  int
	// FallbackPort is a UDP port that the interface has or may return to, and that forwards must not capture; 0 if there is none.
	FallbackPort int
	// Prefix has all addresses of the mesh. Those in Invited reach only the TCP port ClusterPort.
	Prefix, Invited netip.Prefix
	ClusterPort     int
	// Addresses are those of the interface. The first is the source of new connections.
	Addresses []netip.Addr
}

// A Device is the observed state of the interface.
type Device struct {
	Name string
	// Implementation is api.MeshKernel or api.MeshUserspace.
	Implementation string
	Port           int
	// Peers is by public key.
	Peers map[string]Peer
	// Problem is a failure despite which the interface works: its firewall rules or its routing rule are missing, or it has its
	// former port.
	Problem error
	// LacksRules says that nothing may confine the addresses in Config.Invited.
	LacksRules bool
}

// Ensure creates the interface if necessary, and applies cfg. It changes nothing that already matches.
func (i *Interface) Ensure(ctx context.Context, cfg Config) (Device, error) {
	if err := netlink.RouteAdd(unreachable(cfg.Prefix)); err != nil && !errors.Is(err, syscall.EEXIST) {
		return Device{}, explainIPv6("add the route of the mesh", err)
	}
	unfiltered := i.setChains(ctx, i.chains(cfg))
	link, err := i.link(ctx)
	if err != nil {
		return Device{}, err
	}
	device, err := i.configure(cfg)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) { // wireguard-go has lost its control socket
		return Device{}, errors.Join(fmt.Errorf("configure %s: %w", i.name, err), netlink.LinkDel(link))
	} else if err != nil {
		return Device{}, err
	}
	_ = i.setChains(ctx, i.untranslated(device.Port, cfg.FallbackPort)) // a kernel without NAT has no forwards either
	if err := i.activate(link, cfg); err != nil {
		return Device{}, err
	}
	device.Problem, device.LacksRules = errors.Join(device.Problem, unfiltered, keepMainTable(cfg.Prefix)), unfiltered != nil
	return device, nil
}

// unreachable returns the route that applies to a prefix while the interface is down or missing, in place of the default route.
func unreachable(prefix netip.Prefix) *netlink.Route {
	return &netlink.Route{Dst: toIPNet(prefix), Type: unix.RTN_UNREACHABLE, Priority: 4096, Protocol: unix.RTPROT_STATIC}
}

func toIPNet(prefix netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: prefix.Addr().AsSlice(), Mask: net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen())}
}

func explainIPv6(act string, err error) error {
	switch {
	case errors.Is(err, syscall.EPERM):
		return api.Errorf(api.DriverUnavailable, "The mesh needs a daemon that runs as root")
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EOPNOTSUPP), errors.Is(err, syscall.EAFNOSUPPORT):
		return api.Errorf(api.DriverUnavailable, "The mesh needs IPv6, which is disabled on the host").
			WithHint("remove ipv6.disable from the kernel's command line, and set the sysctl net.ipv6.conf.lo.disable_ipv6=0")
	}
	return fmt.Errorf("%s: %w", act, err)
}

// link returns the interface, which it creates if it is missing.
func (i *Interface) link(ctx context.Context) (netlink.Link, error) {
	link, err := netlink.LinkByName(i.name)
	if !errors.As(err, new(netlink.LinkNotFoundError)) {
		return link, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = i.name
	err = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, syscall.EOPNOTSUPP) {
		err = i.startUserspace(ctx)
	}
	if err != nil {
		return nil, err
	}
	return netlink.LinkByName(i.name)
}

// startUserspace starts wireguard-go, which detaches once it has created the interface, and exits when that is deleted.
func (i *Interface) startUserspace(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "wireguard-go", i.name)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // its own variables would keep it in the foreground, or attached to the output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	output, _, err := bounded.Run(cmd) // the standard error has only a banner
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return api.Errorf(api.DriverUnavailable, "The kernel has no WireGuard, and wireguard-go is not installed").
			WithHint("load the module wireguard, or install the package wireguard-go")
	case err != nil:
		return fmt.Errorf("wireguard-go: %w: %.500s", err, strings.TrimSpace(string(output)))
	}
	return nil
}

// activate applies the MTU and the addresses, and brings the interface up.
func (i *Interface) activate(link netlink.Link, cfg Config) error {
	if link.Attrs().MTU != cfg.MTU {
		if err := netlink.LinkSetMTU(link, cfg.MTU); err != nil {
			return fmt.Errorf("set the MTU of %s: %w", i.name, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(link); err != nil {
			return fmt.Errorf("bring %s up: %w", i.name, err)
		}
	}
	if err := i.setAddresses(link, cfg); err != nil {
		return err
	}
	// The kernel adds this route with an address, but not again after another program has deleted it.
	route := netlink.Route{Dst: toIPNet(cfg.Prefix), LinkIndex: link.Attrs().Index, Priority: prefixMetric, Protocol: unix.RTPROT_KERNEL}
	if err := netlink.RouteAdd(&route); err != nil && !errors.Is(err, syscall.EEXIST) {
		return fmt.Errorf("add the route of %s: %w", i.name, err)
	}
	return nil
}

func (i *Interface) setAddresses(link netlink.Link, cfg Config) error {
	observed, err := netlink.AddrList(link, netlink.FAMILY_V6)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // replacing an address again does no harm
		return fmt.Errorf("list the addresses of %s: %w", i.name, err)
	}
	for n, address := range cfg.Addresses {
		desired := netlink.Addr{IPNet: toIPNet(netip.PrefixFrom(address, cfg.Prefix.Bits())), Flags: unix.IFA_F_NODAD}
		if n > 0 {
			desired.ValidLft = math.MaxInt32 // without a preferred lifetime the address is deprecated, and no source
		}
		matches := func(a netlink.Addr) bool {
			return a.IP.Equal(desired.IP) && (a.Flags&unix.IFA_F_DEPRECATED != 0) == (n > 0)
		}
		if slices.ContainsFunc(observed, matches) {
			continue
		}
		// The host may disable IPv6 on new interfaces, or on all. If this fails, so does the address.
		_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+i.name+"/disable_ipv6", []byte("0"), 0)
		if err := netlink.AddrReplace(link, &desired); err != nil {
			return explainIPv6("add an address to "+i.name, err)
		}
	}
	for _, a := range observed {
		if address, _ := netip.AddrFromSlice(a.IP); !address.IsLinkLocalUnicast() && !slices.Contains(cfg.Addresses, address) {
			if err := netlink.AddrDel(link, &a); err != nil {
				return fmt.Errorf("remove an address of %s: %w", i.name, err)
			}
		}
	}
	return nil
}

// Remove deletes the interface and its firewall rules. The route and the routing rule of the prefix stay, because a tunnel may
// still send there.
func (i *Interface) Remove(ctx context.Context) error {
	link, err := netlink.LinkByName(i.name)
	if err == nil {
		err = netlink.LinkDel(link)
	}
	if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("remove %s: %w", i.name, err)
	}
	chains := append(i.chains(Config{}), i.untranslated(0, 0)...)
	for n := range chains {
		chains[n].Rules = nil
	}
	return i.setChains(ctx, chains)
}

// Unroute deletes the route and the routing rule of a prefix that no tunnel has used.
func (*Interface) Unroute(prefix netip.Prefix) {
	_ = netlink.RouteDel(unreachable(prefix)) // it may be missing, and does no harm if it stays
	rules, _ := netlink.RuleList(netlink.FAMILY_V6)
	deleteOwnRules(rules, prefix)
}
