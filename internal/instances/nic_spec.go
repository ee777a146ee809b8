package instances

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// nicOf says what a network interface of an instance is on this machine, or refuses it.
func nicOf(view *raftstore.View, i *state.Instance, name string, device map[string]string) (network.NIC, error) {
	nic := network.NIC{
		Container: nameOf(i), Device: name, HostName: device["host_name"], HWAddr: macOf(i, name, device), Chosen: device["hwaddr"] == "",
		Kind: device["nictype"], Parent: device["parent"], Mode: device["mode"],
	}
	var err error
	if nic.Settings, err = settingsOf(device); err != nil {
		return nic, err
	}
	mtu := device["mtu"]
	if bridge := view.BridgeOf(i.Project, device); bridge != nil {
		if err := connect(view, i, &nic, device, bridge); err != nil {
			return nic, err
		}
	} else if err := needsAddresses(i, name, device); err != nil {
		return nic, err
	} else if device["network"] != "" {
		row, err := networkOf(view, i, name, device)
		if err != nil {
			return nic, err
		}
		own := row.Members[i.MemberID].Config
		mtu = cmp.Or(mtu, own["mtu"], row.Config["mtu"])
		switch row.Type {
		case "macvlan", "physical":
			nic.Kind, nic.Parent = row.Type, own["parent"]
			if vlan := row.Config["vlan"]; vlan != "" && row.Type == "macvlan" {
				return nic, refuseDevice(i, name, "interfaces on a macvlan network with a VLAN")
			} else if vlan != "" {
				nic.Parent += "." + vlan // the network has made it
			}
		default:
			return nic, refuseDevice(i, name, fmt.Sprintf("interfaces on networks of type %q", row.Type))
		}
	}
	if !slices.Contains([]string{"bridged", "macvlan", "physical", "p2p"}, nic.Kind) {
		return nic, refuseDevice(i, name, fmt.Sprintf("network interfaces of type %q", nic.Kind))
	}
	if view.ConfigOf(hostNameKey)[hostNameKey] == "mac" && nic.HostName == "" && len(nic.HWAddr) > 2 {
		nic.HostName = "inc" + strings.ReplaceAll(nic.HWAddr, ":", "")[2:]
	}
	if nic.MTU, err = number(mtu); err != nil {
		return nic, err
	}
	nic.TxQueue, err = number(device["queue.tx.length"])
	return nic, err
}

// connect completes a NIC on a managed bridge with its DHCP and DNS entry.
func connect(view *raftstore.View, i *state.Instance, nic *network.NIC, device map[string]string, bridge *state.Entity) error {
	nic.Kind, nic.Parent, nic.Settings.Host = "bridged", bridge.Name, hostOf(bridge, i, device)
	_, all := view.Expand(i)
	for _, other := range nicsOn(view, i, bridge) {
		if other < nic.Device && isAttached(all[other]) {
			nic.Settings.Host.Name = "" // the DNS name would move to the latest lease
		}
	}
	if nic.Settings.Filter.IPv4 && device["ipv4.address"] == "" {
		nic.Settings.Pick = network.Given(bridge.Config)
	}
	if nic.Settings.Filter.IPv6 && device["ipv6.address"] == "" {
		nic.Settings.Host.IPv6 = network.OwnIPv6(bridge.Config, nic.HWAddr)
		if stateful, _ := api.ParseBool(bridge.Config["ipv6.dhcp.stateful"]); stateful {
			return refuseDevice(i, nic.Device, "filter for IPv6 without ipv6.address where ipv6.dhcp.stateful is on")
		}
	}
	return nil
}

// isOnBridge reports whether a device of an instance is a NIC on that managed bridge.
func isOnBridge(view *raftstore.View, i *state.Instance, device map[string]string, bridge *state.Entity) bool {
	row := view.BridgeOf(i.Project, device)
	return row != nil && row.ID == bridge.ID
}

// nicsOn returns the sorted names of an instance's NICs on a managed bridge.
func nicsOn(view *raftstore.View, i *state.Instance, bridge *state.Entity) []string {
	_, all := view.Expand(i)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !isOnBridge(view, i, all[name], bridge) })
}

// bridgeConfigs returns the configuration of the managed bridge of each NIC. DNS entries and filters depend on it.
func bridgeConfigs(view *raftstore.View, project string, devices map[string]map[string]string) map[string]map[string]string {
	configs := map[string]map[string]string{}
	for name, device := range devices {
		if row := view.BridgeOf(project, device); row != nil {
			configs[name] = row.Config
		}
	}
	return configs
}

// number reads a whole number; an empty text is 0.
func number(text string) (int, error) {
	if text == "" {
		return 0, nil
	}
	return strconv.Atoi(text)
}

// macOf returns the MAC address of a network interface.
func macOf(i *state.Instance, name string, device map[string]string) string {
	return strings.ToLower(i.HWAddr(name, device))
}

// hostNameKey is the key of the server that says how the ends on this machine are named.
const hostNameKey = "instances.nic.host_name"

// networkOf returns the managed network of a device.
func networkOf(view *raftstore.View, i *state.Instance, name string, device map[string]string) (*state.Entity, error) {
	row, ok := view.Network(view.Owner(i.Project, state.FeatureNetworks), device["network"])
	if !ok {
		return nil, api.Errorf(api.NotFound, "Failed loading device %q: Failed to load network %q for project %q: Network not found", name, device["network"], i.Project).
			WithHint("see incus network list")
	}
	return row, nil
}

// hostOf says what the DHCP and DNS server of a bridge is to know of an interface.
func hostOf(row *state.Entity, i *state.Instance, device map[string]string) network.Host {
	h := network.Host{NetworkID: row.ID, Network: row.Name, IPv4: fixed(device["ipv4.address"]), IPv6: fixed(device["ipv6.address"])}
	if mode := row.Config["dns.mode"]; mode == "" || mode == "managed" { // else hosts name themselves, or have no names
		h.Name = i.Name
	}
	return h
}
