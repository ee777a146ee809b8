package network

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// CheckProxyNAT fails if this host cannot install the rules of a proxy device.
func (m *Manager) CheckProxyNAT() error {
	if Firewall() == "none" {
		return errNoNFT()
	}
	return nil
}

// SetProxyNAT reconciles the rules of a proxy device in NAT mode. The target of rule is a static address of one of the
// container's bridged NICs, or unspecified to select one.
//
// Without a static address, dynamic is true, and the caller repeats the call to follow the NIC's current address. It
// fails with api.BadRequest, and removes the rules, if no NIC fits. A loopback listen address, from which the kernel
// routes nothing, gets no rules.
//
// A wildcard listen address leaves the bridges their DNS servers. Since bridges come and go, dynamic is true then, too.
func (m *Manager) SetProxyNAT(ctx context.Context, container, device string, rule DNAT) (dynamic bool, err error) {
	owner := proxyOwner(container, device)
	nics, err := m.bridgedNICs(container)
	if err != nil {
		return false, err
	}
	sparesDNS := rule.Listen.IsUnspecified() && rule.ListenPorts.Contains(dnsPort)
	if sparesDNS {
		rule.Resolvers = slices.SortedFunc(maps.Keys(m.serverAddresses(rule.Listen.Is4(), dnsPort)), netip.Addr.Compare)
	}
	family := map[bool]string{true: "IPv4", false: "IPv6"}[rule.Target.Is4()]
	for _, nic := range nics {
		text := map[bool]string{true: nic.NIC.Settings.Host.IPv4, false: nic.NIC.Settings.Host.IPv6}[rule.Target.Is4()]
		if static, err := netip.ParseAddr(text); err == nil && (rule.Target == static || rule.Target.IsUnspecified()) {
			rule.Target = static
			return sparesDNS, m.setNATTarget(ctx, owner, nic, rule)
		}
	}
	if !rule.Target.IsUnspecified() {
		err = api.Errorf(api.BadRequest, "Connect IP %q must be one of the instance's static %s addresses", rule.Target, family).
			WithHint("set %s.address on a bridged NIC, or connect to 0.0.0.0 or [::] to follow the NIC's address", strings.ToLower(family))
	} else if len(nics) == 0 {
		err = api.Errorf(api.BadRequest, "Instance has no %s address assigned to be used as the connect IP", family).
			WithHint("add a bridged NIC, or unset nat")
	} else if Firewall() == "none" {
		return false, errNoNFT()
	}
	if err != nil {
		if m.natTarget(owner).IsValid() {
			err = errors.Join(err, m.RemoveProxyNAT(ctx, container, device))
		}
		return false, err
	}
	for _, nic := range nics {
		if address := m.currentAddress(nic, rule.Target.Is4(), m.natTarget(owner)); address.IsValid() {
			rule.Target = address
			return true, m.setNATTarget(ctx, owner, nic, rule)
		}
	}
	return true, nil // the container has no address yet, or its neighbor entry has expired
}

// RemoveProxyNAT removes the rules of a proxy device. It is idempotent.
func (m *Manager) RemoveProxyNAT(ctx context.Context, container, device string) error {
	return m.SetDNAT(ctx, proxyOwner(container, device), "", nil)
}

// proxyOwner returns a name that fits into a chain's name, whatever the length of the device's.
func proxyOwner(container, device string) string {
	sum := sha256.Sum256([]byte(container + "\x00" + device))
	return fmt.Sprintf("proxy%x", sum[:8])
}

// natTarget returns the address that the rules of a proxy device lead to; zero if this daemon has set none.
func (m *Manager) natTarget(owner string) netip.Addr {
	m.firewall.Lock()
	defer m.firewall.Unlock()
	if rules := m.firewall.dnat[owner]; len(rules) > 0 {
		return rules[0].Target
	}
	return netip.Addr{}
}

func (m *Manager) bridgedNICs(container string) (nics []nicRecord, err error) {
	defer m.nics.Lock(container)()
	devices, err := m.plugged(container)
	for _, device := range devices {
		record, _, failed := m.readNICRecord(container, device)
		err = errors.Join(err, failed)
		if record.NIC.Kind == "bridged" {
			nics = append(nics, record)
		}
	}
	return nics, err
}

func (m *Manager) setNATTarget(ctx context.Context, owner string, nic nicRecord, rule DNAT) error {
	if rule.Listen.IsLoopback() {
		return nil
	}
	for _, subnet := range subnetsOn(nic.NIC.Parent, rule.Target.Is4()) {
		if subnet.Contains(rule.Target) {
			rule.Subnet = subnet
		}
	}
	if !rule.Subnet.IsValid() && isManagedOrLocal(rule.Target) { // isolated networks admit whatever DNAT has translated
		return api.Errorf(api.BadRequest, "Connect IP %q belongs to the host or to another managed network", rule.Target).
			WithHint("give the NIC an address in the subnet of %s", nic.NIC.Parent)
	}
	if err := setHairpin(nic.Plugged.HostName, true); err != nil {
		return err
	}
	return m.SetDNAT(ctx, owner, nic.Plugged.HostName, []DNAT{rule})
}

// subnetsOn returns the global subnets of one family on an interface.
func subnetsOn(name string, is4 bool) (subnets []netip.Prefix) {
	link, err := find(name)
	if err != nil || link == nil {
		return nil
	}
	addresses, _ := addressesOf(link)
	for _, a := range addresses {
		if subnet, err := netip.ParsePrefix(a.IPNet.String()); err == nil && subnet.Addr().Is4() == is4 && subnet.Addr().IsGlobalUnicast() {
			subnets = append(subnets, subnet.Masked())
		}
	}
	return subnets
}

// currentAddress returns the dynamic address of a NIC; zero if none is known. The neighbor table decides, in favor of
// previous. Without an entry there, it is the address from DHCP or SLAAC.
func (m *Manager) currentAddress(nic nicRecord, is4 bool, previous netip.Addr) netip.Addr {
	subnets := subnetsOn(nic.NIC.Parent, is4)
	seen := slices.DeleteFunc(neighborAddresses(nic.NIC), func(a netip.Addr) bool {
		return !slices.ContainsFunc(subnets, func(s netip.Prefix) bool { return s.Contains(a) })
	})
	switch {
	case slices.Contains(seen, previous):
		return previous
	case len(seen) > 0:
		return seen[0]
	case !is4 && len(subnets) > 0 && !previous.IsValid():
		address, _ := netip.ParseAddr(SLAACAddress(map[string]string{"ipv6.address": subnets[0].String()}, nic.NIC.HWAddr))
		return address
	}
	leases, _ := os.ReadFile(filepath.Join(m.dir(Network{Name: nic.NIC.Parent}), leaseFile))
	for line := range strings.Lines(string(leases)) {
		lease, _ := parseLease(line)
		if address, err := netip.ParseAddr(lease.Address); err == nil && address.Is4() == is4 && lease.Hwaddr == nic.NIC.HWAddr {
			return address
		}
	}
	return netip.Addr{}
}

// neighborAddresses returns the addresses that resolve to a NIC on its bridge, the most recently confirmed first.
func neighborAddresses(nic NIC) (addresses []netip.Addr) {
	bridge, err := find(nic.Parent)
	if err != nil || bridge == nil {
		return nil
	}
	entries, _ := netlink.NeighList(bridge.Attrs().Index, netlink.FAMILY_ALL) // the next call retries
	slices.SortFunc(entries, func(a, b netlink.Neigh) int { return cmp.Compare(a.Confirmed, b.Confirmed) })
	for _, entry := range entries {
		if address, ok := netip.AddrFromSlice(entry.IP); ok && entry.HardwareAddr.String() == nic.HWAddr && entry.State&netlink.NUD_FAILED == 0 {
			addresses = append(addresses, address.Unmap())
		}
	}
	return addresses
}
