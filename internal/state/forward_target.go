package state

import (
	"maps"
	"net/netip"
	"slices"
)

// A BridgedNIC is a NIC of an instance on a managed bridge.
type BridgedNIC struct {
	Device, HWAddr string
	// Address is the address that the NIC has whenever its instance runs: allocated by an overlay, static, or derived from the
	// MAC address. It is zero if the NIC has none, or leases one from an ordinary bridge.
	Address netip.Addr
}

// BridgedNICs returns the NICs of an instance on a bridge, by device name, with their addresses in the IP version of like.
func (v *View) BridgedNICs(i *Instance, network *Entity, like netip.Addr) []BridgedNIC {
	f := ipv6
	if like.Is4() {
		f = ipv4
	}
	var all []BridgedNIC
	devices := expanded(v.txn, i).Devices
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if bridge := bridgeOf(v.txn, i.Project, devices[name]); bridge == nil || bridge.ID != network.ID {
			continue
		}
		all = append(all, v.bridgedNIC(i, name, devices[name], network, f))
	}
	return all
}

// bridgedNIC is BridgedNICs for one expanded device, which must be on the network.
func (v *View) bridgedNIC(i *Instance, name string, device map[string]string, network *Entity, f family) BridgedNIC {
	nic := BridgedNIC{Device: name, HWAddr: canonicalMAC(i.HWAddr(name, device))}
	text := WithoutPrefixLength(device[string(f)+".address"])
	if e, ok := v.EndpointOf(i.ID, name); ok {
		text = *f.address(e)
	} else if text == "" {
		text = poolOf(network, f).autoconfigured(nic.HWAddr)
	}
	nic.Address, _ = netip.ParseAddr(text) // zero for "" and "none"
	return nic
}

// reservedTargets returns the addresses of an overlay that are not allocated automatically, because forwards lead to them.
// Otherwise an unrelated instance, or a member, could inherit the published ports of a deleted instance. A recovery and a
// rollback are exempt, since they allocate the addresses that their instances had before.
func (tx *readTx) reservedTargets(networkID string) map[netip.Addr]bool {
	reserved := map[netip.Addr]bool{}
	if !tx.has(featureReservedTargets) || tx.cmd.Kind == KindInstanceRecover || tx.isRollback() {
		return reserved
	}
	for _, f := range tx.forwardsOfNetwork(networkID) {
		for _, target := range f.Targets() {
			reserved[target] = true
		}
	}
	return reserved
}
