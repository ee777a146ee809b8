package spec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/acls"
)

// NIC translates a NIC device, or refuses it.
func NIC(view *state.View, i *state.Instance, name string, device map[string]string) (network.NIC, error) {
	device, err := hostDevice(i, view.EffectiveNIC(i.Project, device))
	if err != nil {
		return network.NIC{}, err
	}
	nic := network.NIC{
		Container: i.ID, Device: name, HostName: device["host_name"], HWAddr: MAC(i, name, device), Chosen: device["hwaddr"] == "",
		Kind: device["nictype"], Parent: device["parent"], Mode: device["mode"],
	}
	if nic.Settings, err = nicSettings(device); err != nil {
		return nic, err
	}
	policy, err := view.ACLPolicyOf(i.Project, device)
	if err != nil {
		return nic, err
	}
	nic.Settings.Policy = acls.PolicyOf(policy)
	mtu := device["mtu"]
	if bridge := view.BridgeOf(i.Project, device); bridge != nil {
		if err := connect(view, i, &nic, device, bridge); err != nil {
			return nic, err
		}
	} else if err := checkFilterAddresses(i, name, device); err != nil {
		return nic, err
	} else if device["network"] != "" {
		row, err := NetworkOf(view, i, name, device)
		if err != nil {
			return nic, err
		}
		if err := view.PermitUnconfined(i.Project, device); err != nil {
			return nic, err
		}
		own := row.Members[i.MemberID].Config
		mtu = cmp.Or(mtu, own["mtu"], row.Config["mtu"])
		config := map[string]string{}
		maps.Copy(config, row.Config)
		maps.Copy(config, own)
		attachment := network.Network{Name: row.Name, Type: row.Type, Config: config}.Attachment()
		if attachment.Unsupported != "" {
			return nic, unsupportedDevice(i, name, attachment.Unsupported)
		}
		nic.Kind, nic.Parent = attachment.Kind, attachment.Parent
	}
	if !slices.Contains([]string{"bridged", "macvlan", "physical", "p2p"}, nic.Kind) {
		return nic, unsupportedDevice(i, name, fmt.Sprintf("network interfaces of type %q", nic.Kind))
	}
	if view.ConfigOf(hostNameKey)[hostNameKey] == "mac" && nic.HostName == "" && len(nic.HWAddr) > 2 {
		nic.HostName = "inc" + strings.ReplaceAll(nic.HWAddr, ":", "")[2:]
	}
	if nic.MTU, err = parseOptionalInt(mtu); err != nil {
		return nic, err
	}
	nic.TxQueue, err = parseOptionalInt(device["queue.tx.length"])
	return nic, err
}

// connect completes a NIC on a managed bridge with its DHCP and DNS entry.
func connect(view *state.View, i *state.Instance, nic *network.NIC, device map[string]string, bridge *state.Entity) error {
	nic.Kind, nic.Parent, nic.Settings.Host = "bridged", bridge.Name, hostOf(bridge, i, device)
	_, all := view.Expand(i)
	for _, other := range NICsOn(view, i, bridge) {
		if other < nic.Device && IsAttachedNIC(all[other]) {
			nic.Settings.Host.Name = "" // the DNS name would move to the latest lease
		}
	}
	if bridge.IsOverlay() {
		useEndpoint(view, i, nic, device, bridge)
		return nil
	}
	nic.Settings.Host.Confined = view.FiltersAddresses(i.Project)
	if nic.Settings.Filter.IPv4 && device["ipv4.address"] == "" {
		nic.Settings.Pick = network.DHCPRanges(bridge.Config)
	}
	if nic.Settings.Filter.IPv6 && device["ipv6.address"] == "" {
		nic.Settings.Host.IPv6 = network.SLAACAddress(bridge.Config, nic.HWAddr)
		if stateful, _ := api.ParseBool(bridge.Config["ipv6.dhcp.stateful"]); stateful {
			return unsupportedDevice(i, nic.Device, "filter for IPv6 without ipv6.address where ipv6.dhcp.stateful is on")
		}
	}
	if i.IsApplication() {
		allocateForApplication(nic, device, bridge)
	}
	return nil
}

// useEndpoint completes a NIC on an overlay with its allocated addresses. A hot-plugged NIC gets them only with the update of
// its row, after which the reconciler adjusts it.
func useEndpoint(view *state.View, i *state.Instance, nic *network.NIC, device map[string]string, overlay *state.Entity) {
	host := &nic.Settings.Host
	host.Overlay = true
	e, ok := view.EndpointOf(i.ID, nic.Device)
	if !ok || e.NetworkID != overlay.ID {
		e = &state.Endpoint{}
	}
	if device["ipv4.address"] == "" {
		host.IPv4 = e.IPv4
	}
	if device["ipv6.address"] == "" {
		host.IPv6 = cmp.Or(network.SLAACAddress(overlay.Config, nic.HWAddr), e.IPv6)
	}
}

// isOnBridge reports whether a device of an instance is a NIC on that managed bridge.
func isOnBridge(view *state.View, i *state.Instance, device map[string]string, bridge *state.Entity) bool {
	row := view.BridgeOf(i.Project, device)
	return row != nil && row.ID == bridge.ID
}

// NICsOn returns the sorted names of an instance's NICs on a managed bridge.
func NICsOn(view *state.View, i *state.Instance, bridge *state.Entity) []string {
	_, all := view.Expand(i)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !isOnBridge(view, i, all[name], bridge) })
}

// networkConfigs returns the configuration of the managed bridge of each NIC, on which DNS entries and filters depend. For a
// macvlan network it has the parent, because a NIC that stayed on a former parent would bypass the ACLs there.
func networkConfigs(view *state.View, i *state.Instance, devices map[string]map[string]string) map[string]map[string]string {
	configs := map[string]map[string]string{}
	for name, device := range devices {
		if row := view.BridgeOf(i.Project, device); row != nil {
			configs[name] = row.Config
		} else if row, ok := view.Network(view.Owner(i.Project, state.ProjectFeatureNetworks), device["network"]); ok && row.Type == "macvlan" {
			configs[name] = map[string]string{"parent": cmp.Or(row.Members[i.MemberID].Config["parent"], row.Config["parent"])}
		}
	}
	return configs
}

// MAC returns the MAC address of a NIC in lower case.
func MAC(i *state.Instance, name string, device map[string]string) string {
	return strings.ToLower(i.HWAddr(name, device))
}

// hostNameKey is the server key that selects how host-side interfaces are named.
const hostNameKey = "instances.nic.host_name"

// NetworkOf returns the managed network of a NIC.
func NetworkOf(view *state.View, i *state.Instance, name string, device map[string]string) (*state.Entity, error) {
	row, ok := view.Network(view.Owner(i.Project, state.ProjectFeatureNetworks), device["network"])
	if !ok {
		return nil, api.Errorf(api.NotFound, "Failed loading device %q: Failed to load network %q for project %q: Network not found", name, device["network"], i.Project).
			WithHint("see incus network list")
	}
	return row, nil
}

// hostOf returns the DHCP and DNS entry of a NIC on a bridge.
func hostOf(row *state.Entity, i *state.Instance, device map[string]string) network.Host {
	static := func(key string) string { return staticAddress(state.WithoutPrefixLength(device[key])) }
	h := network.Host{NetworkID: row.ID, Network: row.Name, IPv4: static("ipv4.address"), IPv6: static("ipv6.address")}
	if mode := row.Config["dns.mode"]; mode == "" || mode == "managed" { // otherwise guests choose their names, or have none
		h.Name = i.Name
	}
	return h
}

// Reservations returns the static addresses of the member's other instances on a bridge, by MAC address. They may not
// be running yet, and DHCP must not offer their addresses to i.
func Reservations(view *state.View, i *state.Instance, bridge *state.Entity) map[string]network.Host {
	hosts := map[string]network.Host{}
	for _, other := range view.InstancesOn(i.MemberID) {
		if other.ID == i.ID || other.Phase != state.InstanceCreated {
			continue
		}
		_, devices := view.Expand(other)
		for name, d := range devices {
			host := hostOf(bridge, other, d)
			if mac := MAC(other, name, d); mac != "" && host.IPv4+host.IPv6 != "" && isOnBridge(view, other, d, bridge) {
				hosts[mac] = host
			}
		}
	}
	return hosts
}
