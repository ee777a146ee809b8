package network

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"

	"incusd/api"
)

// An aclPort is a NIC on a filtered bridge, with the addresses that it may use.
type aclPort struct {
	// hostName is empty unless the NIC is plugged on this host.
	container, bridge, hostName, mac string
	policy                           Policy
	// addresses ends with the link-local one.
	addresses []netip.Addr
	routes    []netip.Prefix
}

// A portPrefix is an address or a route. It is a NIC's own, or a neighbor's route within one of the NIC's.
type portPrefix struct {
	netip.Prefix
	own bool
}

// prefixes returns the addresses, and then the routes with the longest first. The first that contains an address says whether
// the NIC may use it. routed has the NICs with routes.
func (p aclPort) prefixes(routed []aclPort) []portPrefix {
	var addresses, routes []portPrefix
	for _, a := range p.addresses {
		addresses = append(addresses, portPrefix{netip.PrefixFrom(a, a.BitLen()), true})
	}
	if len(p.routes) == 0 {
		return addresses
	}
	for _, other := range routed {
		for _, route := range other.routes {
			covers := func(own netip.Prefix) bool { return own.Bits() < route.Bits() && own.Overlaps(route) }
			if own := other.hostName == p.hostName; own || other.bridge == p.bridge && slices.ContainsFunc(p.routes, covers) {
				routes = append(routes, portPrefix{route, slices.Contains(p.routes, route)})
			}
		}
	}
	slices.SortStableFunc(routes, func(a, b portPrefix) int { return b.Bits() - a.Bits() })
	return append(addresses, routes...)
}

// aclPorts has the NICs of all filtered bridges.
type aclPorts struct {
	// plugged is indexed by the name of the host end. remote has the NICs of overlays that are stopped or on other members.
	plugged map[string]aclPort
	remote  map[NICKey]aclPort
}

func (all aclPorts) list() []aclPort {
	return slices.AppendSeq(slices.Collect(maps.Values(all.plugged)), maps.Values(all.remote))
}

// ports joins the desired state with the plugged NICs.
func (d *ACLs) ports(nics map[string]NIC) aclPorts {
	all := aclPorts{plugged: map[string]aclPort{}, remote: map[NICKey]aclPort{}}
	filtered, withACLs := d.filtered(nics), d.withACLs(nics)
	var subnets []netip.Prefix
	for _, name := range filtered {
		subnets = append(subnets, d.Networks[name].subnets()...)
	}
	for _, name := range filtered {
		bridge := d.Networks[name]
		for key, n := range bridge.NICs {
			if n.HWAddr != "" && (n.Policy.hasRules() || slices.Contains(withACLs, name)) {
				addresses := bridge.usable(n.Addresses, n.HWAddr, subnets)
				all.remote[key] = aclPort{container: key.Container, bridge: name, mac: n.HWAddr, policy: n.Policy, addresses: addresses}
			}
		}
	}
	for hostName, n := range nics {
		if !d.covers(withACLs, n) || checkQuotable(hostName) != nil { // see checkFilterable
			continue
		}
		if key := (NICKey{n.Container, n.Device}); d.Networks[n.Parent].NICs[key].HWAddr != "" {
			delete(all.remote, key)
		}
		all.plugged[hostName] = d.portOf(n, hostName, subnets)
	}
	return all
}

// portOf returns the port of a plugged NIC. subnets has those of all filtered bridges.
func (d *ACLs) portOf(n NIC, hostName string, subnets []netip.Prefix) aclPort {
	bridge := d.Networks[n.Parent]
	addresses := Endpoint{IPv4: n.Settings.Host.IPv4, IPv6: n.Settings.Host.IPv6}.addresses()
	if known := bridge.NICs[NICKey{n.Container, n.Device}]; known.HWAddr != "" { // the Settings lag while the runner is busy
		addresses = known.Addresses
	}
	p := aclPort{container: n.Container, bridge: n.Parent, hostName: hostName, mac: n.HWAddr, policy: d.policyOf(n)}
	p.addresses = bridge.usable(addresses, n.HWAddr, subnets)
	for _, text := range n.Settings.Routes {
		if route, err := netip.ParsePrefix(text); err == nil {
			p.routes = append(p.routes, route.Masked())
		}
	}
	return p
}

// checkFilterable fails for a plugged NIC on a filtered bridge if no rule can name its host end. Such a NIC stays disconnected.
func (d *ACLs) checkFilterable(nics map[string]NIC, hostName string) error {
	if err := checkQuotable(hostName); err != nil && d.covers(d.withACLs(nics), nics[hostName]) {
		return err
	}
	return nil
}

// subnets returns the bridge's own addresses, with the prefix lengths of their subnets.
func (n ACLNetwork) subnets() []netip.Prefix {
	var all []netip.Prefix
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if subnet, err := netip.ParsePrefix(n.Config[key]); err == nil {
			all = append(all, subnet)
		}
	}
	return all
}

// usable completes the assigned addresses of a NIC with those that follow from its MAC address. It omits an address in the
// subnet of another bridge, which a static address on a bridge without a subnet could claim. all has the subnets of all bridges.
func (n ACLNetwork) usable(assigned []netip.Addr, mac string, all []netip.Prefix) []netip.Addr {
	own := n.subnets()
	addresses := slices.DeleteFunc(slices.Clone(assigned), func(a netip.Addr) bool {
		return a.IsLinkLocalUnicast() || a.Zone() != "" || a.Is4In6() || inAny(all, a) && !inAny(own, a)
	})
	if slaac, err := netip.ParseAddr(SLAACAddress(n.Config, mac)); err == nil && !slices.ContainsFunc(addresses, netip.Addr.Is6) {
		addresses = append(addresses, slaac)
	}
	return append(addresses, toAddr(linkLocal(mac)))
}

func inAny(subnets []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(subnets, func(subnet netip.Prefix) bool { return subnet.Contains(a) })
}

// loadNICs finds the NICs that an earlier daemon has plugged, and may have disconnected. The caller holds the lock.
func (m *Manager) loadNICs() {
	containers, _ := os.ReadDir(m.nicDir("")) // it is missing until the first NIC is plugged
	for _, container := range containers {
		devices, _ := m.plugged(container.Name())
		for _, device := range devices {
			record, _, err := m.readNICRecord(container.Name(), device)
			if err != nil {
				m.cfg.Log.Error("cannot read the record of a NIC; its ACLs are not enforced", "id", container.Name(), "err", err)
			}
			if hostName := record.Plugged.HostName; record.NIC.Kind == "bridged" && !isGone(hostName) {
				m.acls.nics[hostName] = record.NIC
				if m.isMarkedFiltered(Network{Name: record.NIC.Parent}) {
					m.acls.disconnected[hostName] = true
				}
			}
		}
	}
}

// enforce installs the rules of a NIC that is being plugged or adjusted. It fails if the NIC must not carry packets.
func (m *Manager) enforce(ctx context.Context, n NIC, hostName string) error {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	former := a.nics[hostName]
	a.nics[hostName] = n
	switch {
	case a.desired == nil && n.Settings.Policy.hasRules():
		return api.Errorf(api.Unavailable, "The network ACLs have not been loaded yet").WithHint("try again")
	case a.desired == nil || !a.desired.covers(a.desired.withACLs(a.nics), n):
		return nil
	}
	// A change of a network adjusts each of its NICs, after SetACLs has installed the rules for all of them.
	if !a.hasRulesOf(hostName) || a.err != nil ||
		!reflect.DeepEqual(a.desired.portOf(former, hostName, nil), a.desired.portOf(n, hostName, nil)) {
		m.applyACLs(ctx)
	}
	return cmp.Or(a.desired.checkFilterable(a.nics, hostName), a.err)
}

func (a *aclState) hasRulesOf(hostName string) bool {
	return a.installed != nil && a.installed.ports.plugged[hostName].hostName != ""
}

// forget removes the rules of NICs whose interfaces are gone, in one transaction. The next SetACLs repeats a failed removal.
func (m *Manager) forget(ctx context.Context, hostNames []string) {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	for _, hostName := range hostNames {
		delete(a.nics, hostName)
		delete(a.disconnected, hostName)
	}
	if slices.ContainsFunc(hostNames, a.hasRulesOf) {
		m.applyACLs(ctx)
	}
}

// withReservation returns a NIC that is about to be plugged or adjusted, with the settings that its bridge's ACLs require. It
// refuses a NIC that would bypass them.
func (m *Manager) withReservation(n NIC) (NIC, error) {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	if a.desired == nil || !a.desired.covers(a.desired.withACLs(a.nics), n) {
		return n, nil
	}
	if n.Kind == "macvlan" || n.HWAddr == "" {
		return n, api.Errorf(api.BadRequest, "NIC %q would bypass the ACLs on network %q", n.Device, n.Parent).
			WithHint("connect it with network=%s", n.Parent)
	}
	n.Settings = a.desired.Networks[n.Parent].reserve(n)
	return n, nil
}

// reserve returns the settings of a NIC with fixed DHCP addresses, which rules by address depend on. An overlay has them anyway.
func (bridge ACLNetwork) reserve(n NIC) Settings {
	s := n.Settings
	if s.Host.Network == "" || s.Host.Overlay {
		return s
	}
	isDynamic := s.Pick != "" || s.Host.IPv4 == "" && !s.Filter.IPv4
	if ranges := DHCPRanges(bridge.Config); isDynamic && s.Pick != ranges {
		s.Pick, s.Host.IPv4 = ranges, ""
	}
	if stateful, _ := api.ParseBool(bridge.Config["ipv6.dhcp.stateful"]); stateful && s.Host.IPv6 == "" && !s.Filter.IPv6 {
		s.Host.IPv6 = SLAACAddress(map[string]string{"ipv6.address": bridge.Config["ipv6.address"]}, n.HWAddr)
	}
	return s
}

// reserveAddresses gives fixed addresses to the plugged NICs on filtered bridges. A NIC keeps the IPv4 address that it has leased.
func (m *Manager) reserveAddresses(desired *ACLs) {
	a := &m.acls
	a.Lock()
	var lacking []NIC
	withACLs := desired.withACLs(a.nics)
	for _, n := range a.nics {
		if !desired.covers(withACLs, n) {
			continue
		}
		if s := desired.Networks[n.Parent].reserve(n); s.Pick != n.Settings.Pick || s.Host != n.Settings.Host {
			lacking = append(lacking, n)
		}
	}
	a.Unlock()
	for _, n := range lacking {
		if err := m.reserveAddressesOf(n, desired.Networks[n.Parent]); err != nil {
			m.cfg.Log.Warn("cannot reserve an address for a NIC on a network with ACLs; retrying", "id", n.Container, "err", err)
		}
	}
}

func (m *Manager) reserveAddressesOf(n NIC, bridge ACLNetwork) error {
	defer m.nics.Lock(n.Container)()
	record, ok, err := m.readNICRecord(n.Container, n.Device)
	if err != nil || !ok || record.NIC.Parent != n.Parent {
		return err
	}
	record.NIC.Settings = bridge.reserve(record.NIC)
	if err := m.allocateAddress(&record, true); err != nil {
		return err
	}
	if err := m.writeNICRecord(record); err != nil {
		return err
	}
	m.acls.Lock()
	m.acls.nics[record.Plugged.HostName] = record.NIC
	m.acls.Unlock()
	return m.addHost(record.NIC)
}
