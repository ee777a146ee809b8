package state

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// OverlayAddresses returns the addresses of an instance's NICs on overlays, by device.
func (v *View) OverlayAddresses(instanceID string) map[string][]string {
	all := map[string][]string{}
	for _, e := range v.InstanceEndpoints(instanceID) {
		for _, f := range families {
			if address := *f.address(e); address != "" {
				all[e.Device] = append(all[e.Device], address)
			}
		}
	}
	return all
}

// PlanAddresses returns InstanceCreate.Addresses for an imported instance, and a warning for each address that it cannot
// keep. former has the OverlayAddresses of the exported instance, and is untrusted.
//
// A NIC keeps only an address that the network assigns dynamically and that no instance has. Whoever may create the NIC
// may also request such an address with ipv4.address or ipv6.address, so an edited archive gains nothing.
func (v *View) PlanAddresses(i *Instance, former map[string][]string) (kept map[string][]string, warnings []string) {
	kept = map[string][]string{}
	devices := expanded(v.txn, i).Devices
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if devices[name]["type"] != "nic" {
			continue
		}
		for _, f := range families {
			address := f.first(former[name])
			if !address.IsValid() || v.followsFromConfig(i, name, devices[name], f, address) {
				continue
			}
			if obstacle := v.addressObstacle(i, devices[name], f, address); obstacle != "" {
				warnings = append(warnings, fmt.Sprintf("device %+.80q cannot keep its former address %s: %s; "+
					"update the network forwards and other settings that name it", name, address, obstacle))
			} else {
				kept[name] = append(kept[name], address.String())
			}
		}
	}
	return kept, warnings
}

// first returns the first valid address of this family, or the zero value.
func (f family) first(texts []string) netip.Addr {
	for _, text := range texts {
		if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" && address.Is4() == (f == ipv4) {
			return address
		}
	}
	return netip.Addr{}
}

// followsFromConfig reports whether a NIC gets an address anyway: as its static one, or from its MAC address.
func (v *View) followsFromConfig(i *Instance, name string, device map[string]string, f family, address netip.Addr) bool {
	if text := device[string(f)+".address"]; text != "" {
		static, _ := netip.ParseAddr(WithoutPrefixLength(text))
		return static == address
	}
	network := asOverlay(bridgeOf(v.txn, i.Project, device))
	return network != nil && poolOf(network, f).autoconfigured(canonicalMAC(i.HWAddr(name, device))) == address.String()
}

// addressObstacle returns why a NIC cannot be given a dynamic address; "" if it can.
func (v *View) addressObstacle(i *Instance, device map[string]string, f family, address netip.Addr) string {
	key := string(f) + ".address"
	if device[key] != "" {
		return fmt.Sprintf("it has %s=%s", key, device[key])
	}
	network := asOverlay(bridgeOf(v.txn, i.Project, device))
	if network == nil {
		return "its network is not an overlay"
	}
	pool := poolOf(network, f)
	holder, isHeld := v.EndpointAt(network.ID, address)
	switch {
	case pool.slaac && pool.subnet.Contains(address):
		return "the address does not derive from its MAC address"
	case !pool.isDynamic(address):
		return fmt.Sprintf("network %q does not assign that address", network.Name)
	case isHeld && holder.InstanceID != "": // a member gives up its own address, as for a static one
		return "another instance has it"
	case v.read().isReservedForOther(bridgeAddress{networkID: network.ID, address: address.String()}, i.Project):
		return "it is reserved for another project"
	}
	return ""
}

// claimImported claims the address that a NIC had before its instance was exported.
func (a *allocator) claimImported(n *overlayNIC, f family) {
	if addresses := a.candidates(n, f, slices.Clone(a.tx.importedAddresses[n.next.Device])...); len(addresses) > 0 {
		a.claim(n, f.address(&n.next), ipInUse, addresses[0], "it was taken during the import; repeat the import to get another address")
	}
}
