package spec

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/application"
	"incusd/internal/config/schema"
	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

var families = []string{"ipv4", "ipv6"}

// ApplicationOptionError refuses one of the schema.ApplicationOptions on a system container.
func ApplicationOptionError(key string) error {
	if strings.HasSuffix(key, ".gateway") {
		return api.Errorf(api.BadRequest, "%q is only supported on OCI containers", key).
			WithHint("unset it; a system container configures its own routes")
	}
	return api.Errorf(api.BadRequest, "A CIDR value for %q is only supported on OCI containers", key).
		WithHint("a system container configures its own interfaces; on a managed bridge, give the address without a prefix length")
}

// hostDevice returns the options of a NIC as the host side takes them: without the prefix lengths of an application's addresses.
func hostDevice(i *state.Instance, device map[string]string) (map[string]string, error) {
	if i.IsApplication() {
		onHost := maps.Clone(device)
		for _, family := range families {
			onHost[family+".address"] = state.WithoutPrefixLength(device[family+".address"])
		}
		return onHost, network.CheckNICGateways(nil, device)
	}
	for _, key := range schema.ApplicationOptions(device) {
		if device["nictype"] != "bridged" || strings.HasSuffix(key, ".gateway") { // earlier versions started with such a CIDR value
			return nil, ApplicationOptionError(key)
		}
	}
	return device, nil
}

// allocateForApplication gives a NIC on an ordinary bridge the addresses and the name that DHCP and SLAAC would.
func allocateForApplication(nic *network.NIC, device map[string]string, bridge *state.Entity) {
	if device["ipv4.address"] == "" {
		nic.Settings.Pick = network.DHCPRanges(bridge.Config)
	}
	if device["ipv6.address"] == "" { // also with stateful DHCPv6, which then reserves the address
		nic.Settings.Host.IPv6 = network.SLAACAddress(map[string]string{"ipv6.address": bridge.Config["ipv6.address"]}, nic.HWAddr)
	}
	nic.Settings.Host.Domain = domainOf(bridge.Config)
}

func domainOf(bridge map[string]string) string { return cmp.Or(bridge["dns.domain"], "incus") }

// ApplicationNetwork returns the IP configuration of an application container. plugged has the entries of the NICs that the
// container has, by device.
func ApplicationNetwork(view *state.View, i *state.Instance, plugged map[string]network.Host) runtime.Network {
	config, devices := view.Expand(i)
	n := runtime.Network{
		NICs: map[string]runtime.Addressing{}, Domain: config[application.DomainKey],
		Nameservers: application.List(config[application.NameserversKey]), Search: application.List(config[application.SearchKey]),
	}
	n.Hosts, _ = application.ParseHosts(config[application.HostsKey]) // Application refuses an invalid value
	for name, host := range plugged {
		var bridge map[string]string
		if row := view.BridgeOf(i.Project, devices[name]); row != nil {
			bridge = row.Config
		}
		n.NICs[name] = addressing(devices[name], bridge, host)
	}
	return n
}

// addressing returns the IP configuration of a NIC. bridge is the configuration of its managed bridge; nil on any other network.
func addressing(device, bridge map[string]string, host network.Host) (a runtime.Addressing) {
	for n, family := range families {
		address, err := netip.ParsePrefix(device[family+".address"])
		router, _ := netip.ParsePrefix(bridge[family+".address"])
		if err != nil {
			assigned, _ := netip.ParseAddr([]string{host.IPv4, host.IPv6}[n])
			address = netip.PrefixFrom(assigned, router.Bits())
		}
		if !address.IsValid() {
			continue
		}
		a.Addresses = append(a.Addresses, address)
		a.Routes = append(a.Routes, routes(family, device, bridge, router)...)
		if router.IsValid() {
			a.Nameservers = append(a.Nameservers, router.Addr().String())
		}
	}
	if servers := api.ParseList(bridge["dns.nameservers"]); len(servers) > 0 {
		a.Nameservers = servers
	}
	if bridge["dns.search"] != "" {
		a.Search = application.List(bridge["dns.search"])
	} else if bridge != nil && bridge["dns.mode"] != "none" {
		a.Search = []string{domainOf(bridge)}
	}
	// Another DHCP server may be on a managed bridge whose own is off.
	isForeign := bridge == nil && device["nictype"] != "p2p" ||
		network.DHCPRanges(bridge) == "" && (bridge["bridge.external_interfaces"] != "" || isFalse(bridge["ipv4.dhcp"]))
	a.DHCP = isForeign && !strings.Contains(device["ipv4.address"], "/") && device["ipv4.address"] != "none" &&
		!slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return p.Addr().Is4() })
	a.NoGateway = device["ipv4.gateway"] == "none"
	a.NoAutoconf = device["ipv6.address"] == "none" || device["ipv6.gateway"] != "" ||
		slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return p.Addr().Is6() && bridge != nil })
	return a
}

// routes returns the routes of one IP version that the NIC's options or the bridge's DHCP server and advertisements give.
func routes(family string, device, bridge map[string]string, router netip.Prefix) (all []runtime.Route) {
	pairs := api.ParseList(bridge[family+".dhcp.routes"])
	for n := 0; n+1 < len(pairs); n += 2 {
		to, errTo := netip.ParsePrefix(pairs[n])
		via, errVia := netip.ParseAddr(pairs[n+1])
		if errTo == nil && errVia == nil && (to.Bits() > 0 || device[family+".gateway"] == "") {
			all = append(all, runtime.Route{To: to, Via: via})
		}
	}
	gateway := cmp.Or(device[family+".gateway"], bridge[family+".dhcp.gateway"])
	if gateway == "" && !isFalse(bridge[family+".ra"]) {
		gateway = router.Addr().String()
	}
	hasDefault := slices.ContainsFunc(all, func(r runtime.Route) bool { return r.To.Bits() == 0 })
	if via, err := netip.ParseAddr(state.WithoutPrefixLength(gateway)); err == nil && !hasDefault {
		all = append(all, runtime.DefaultRoute(via))
	}
	return all
}
