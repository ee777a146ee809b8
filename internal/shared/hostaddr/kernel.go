package hostaddr

import (
	"errors"
	"math"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Read returns the global unicast addresses of this host. The list is empty if the kernel does not provide it.
func Read() List {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if errors.Is(err, netlink.ErrDumpInterrupted) { // an address has changed meanwhile; even a second such list is of use
		all, _ = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	var list List
	for _, a := range all {
		ip, ok := netip.AddrFromSlice(a.IP)
		if !ok || !ip.IsGlobalUnicast() {
			continue
		}
		bits, _ := a.Mask.Size()
		address := Address{Prefix: netip.PrefixFrom(ip.Unmap(), bits), Interface: a.LinkIndex, Dynamic: uint32(a.ValidLft) != math.MaxUint32}
		address.State = stateOf(address, a.Flags)
		list = append(list, address)
	}
	return list
}

func stateOf(a Address, flags int) State {
	switch {
	case flags&(unix.IFA_F_TENTATIVE|unix.IFA_F_DADFAILED) != 0:
		return Tentative
	case flags&unix.IFA_F_DEPRECATED != 0 && a.Dynamic:
		return Expiring
	case flags&unix.IFA_F_TEMPORARY != 0 && a.Prefix.Addr().Is6(): // for IPv4, the same bit means "secondary"
		return Temporary
	case flags&unix.IFA_F_DEPRECATED != 0:
		return Deprecated
	}
	return Lasting
}
