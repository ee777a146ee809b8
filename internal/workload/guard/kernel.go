package guard

import (
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/host/fence"
	"incusd/internal/host/runtime"
	"incusd/internal/state/lease"
)

// kernel is the Host of a guard process.
type kernel struct {
	*runtime.Runtime
	// floating has the floating addresses as they were last seen, so that expired ones can be restored.
	floating map[netip.Addr]netlink.Addr
}

func (kernel) Now() lease.Time { return fence.Now() }

func (kernel) Check() error { return fence.Check() }

func (kernel) Fence(link Link, deadline lease.Time) (Fence, error) {
	f, err := fence.Open(link.Index)
	if err == nil && f == nil {
		f, err = fence.Attach(link.Index, deadline)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (kernel) Unfence(link Link) error { return fence.Detach(link.Index) }

func (k kernel) SetLifetime(a netip.Addr, lifetime time.Duration, restore bool) error {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return err
	}
	present := false
	for _, found := range all {
		// With another prefix length the address belongs to another program.
		if ones, bits := found.Mask.Size(); found.IP.Equal(a.AsSlice()) && ones == bits {
			k.floating[a], present = found, true
		}
	}
	last, seen := k.floating[a]
	if !present && !(seen && restore) {
		return nil
	}
	const forever = min(math.MaxUint32, math.MaxInt) // package netlink omits both lifetimes unless one is positive
	next := netlink.Addr{IPNet: last.IPNet, LinkIndex: last.LinkIndex, ValidLft: forever}
	if lifetime > 0 {
		next.ValidLft = int(lifetime / time.Second)
	}
	if a.Is4() {
		next.PreferedLft = next.ValidLft
	} else { // it stays deprecated, so that the host does not select it as a source
		next.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
	}
	link, err := netlink.LinkByIndex(last.LinkIndex)
	if err != nil {
		return err
	}
	return netlink.AddrReplace(link, &next)
}
