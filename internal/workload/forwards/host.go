package forwards

import (
	"context"
	"net"
	"net/netip"

	"incusd/internal/host/network"
)

// Host has the firewall and the addresses of this member. Kernel implements it, and documents the methods.
type Host interface {
	HasFirewall() bool
	SetChain(ctx context.Context, c network.Chain) error
	SetDNAT(ctx context.Context, owner, link string, rules []network.DNAT) error
	KeepTargets(bridge network.Network, projects map[netip.Addr]string, mayBeOld bool) ([]network.Target, error)
	DropFlowsTo(targets []netip.Addr) error
	EnableHairpin(port string, bridges []string) error

	Addresses() (map[netip.Addr]bool, error)
	WatchAddresses(ctx context.Context, deleted func(a netip.Addr, link int)) error
	AddAddress(a, own netip.Addr, formerLink int) (link string, err error)
	Deprecate(floating []netip.Addr) error
	RemoveAddress(a netip.Addr) error
	Announce(addresses []netip.Addr) error
	NeighborAt(ctx context.Context, a netip.Addr) net.HardwareAddr
	IsAnswered(ctx context.Context, a netip.Addr) bool
	InSubnet(a netip.Addr) bool
}

// Kernel is the Host that the daemon runs on.
type Kernel struct{ *network.Manager }

// HasFirewall reports whether nft is installed.
func (Kernel) HasFirewall() bool { return network.Firewall() != "none" }

// DropFlowsTo deletes the tracked flows to the targets; see network.DropFlowsTo.
func (Kernel) DropFlowsTo(targets []netip.Addr) error { return network.DropFlowsTo(targets) }
