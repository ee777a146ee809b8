package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// BridgeOf returns the managed bridge that a device in a project is connected to, by network=NAME or by nictype=bridged
// parent=NAME. It returns nil for any other device.
func (v *View) BridgeOf(project string, device map[string]string) *Entity {
	return bridgeOf(v.txn, project, device)
}

func bridgeOf(txn *memdb.Txn, project string, device map[string]string) *Entity {
	var row *Entity
	var ok bool
	switch {
	case device["type"] != "nic":
	case device["network"] != "":
		row, ok = visibleEntity(txn, EntityNetwork, ownerOf(txn, project, ProjectFeatureNetworks), device["network"])
	case device["nictype"] == "bridged":
		row, ok = visibleEntity(txn, EntityNetwork, api.DefaultProject, device["parent"])
	}
	if !ok || row.Type != "bridge" {
		return nil
	}
	return row
}

// A bridgeSelector returns the managed bridges that a device in a project uses in one particular way.
type bridgeSelector func(txn *memdb.Txn, project string, device map[string]string) []*Entity

// attachedBridges is bridgeOf as a bridgeSelector.
func attachedBridges(txn *memdb.Txn, project string, device map[string]string) []*Entity {
	if bridge := bridgeOf(txn, project, device); bridge != nil {
		return []*Entity{bridge}
	}
	return nil
}

// countNICs returns the number of an instance's devices that use each bridge, by the bridge's ID.
func countNICs(txn *memdb.Txn, i *Instance, bridgesOf bridgeSelector) map[string]int {
	counts, devices := map[string]int{}, expanded(txn, i).Devices
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		for _, bridge := range bridgesOf(txn, i.Project, devices[name]) {
			counts[bridge.ID]++
		}
	}
	return counts
}

// changedInstances returns the instances whose row or profiles the command has changed.
func (tx *transaction) changedInstances() (instances []*Instance) {
	for _, id := range distinct(tx.parents) {
		if i, ok := instanceTable.get(tx.Txn, primary, id); ok {
			instances = append(instances, i)
		}
	}
	return instances
}

// gainedBridges returns the bridges that more devices of an instance use than before the command. After a move into another
// project, all devices count as new.
func (tx *readTx) gainedBridges(i *Instance, bridgesOf bridgeSelector) []*Entity {
	has := countNICs(tx.Txn, i, bridgesOf)
	var had map[string]int
	if former, ok := instanceTable.get(tx.before, primary, i.ID); ok && len(has) > 0 && former.Project == i.Project {
		had = countNICs(tx.before, former, bridgesOf)
	}
	return slices.DeleteFunc(bridgesWithIDs(tx.Txn, has), func(bridge *Entity) bool { return has[bridge.ID] <= had[bridge.ID] })
}

// bridgesWithIDs returns the bridges in a result of countNICs, ordered by ID.
func bridgesWithIDs(txn *memdb.Txn, counts map[string]int) (bridges []*Entity) {
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		if bridge, ok := entityTable.get(txn, primary, id); ok {
			bridges = append(bridges, bridge)
		}
	}
	return bridges
}

// MACPattern returns the network.hwaddr_pattern of a project or, failing that, of the server; "" if neither is set.
func (v *View) MACPattern(project string) string {
	const key = "network.hwaddr_pattern"
	pattern := v.ConfigOf(key)[key]
	if p, ok := v.Project(project); ok {
		return cmp.Or(p.Config[key], pattern)
	}
	return pattern
}

// NetworkTypes returns a function that gives the type of a project's managed network, or "" if there is none.
func (v *View) NetworkTypes(project string) func(network string) string {
	return func(network string) string {
		if row, ok := v.Network(v.Owner(project, ProjectFeatureNetworks), network); ok {
			return row.Type
		}
		return ""
	}
}

// LeaseHolder returns the MAC address of a dynamic lease or, for DHCPv6, its host name; "" for any other lease.
func LeaseHolder(lease api.NetworkLease) string {
	return keyIf(lease.Type == "dynamic", strings.ToLower(cmp.Or(lease.Hwaddr, lease.Hostname)))
}

// LeaseHolders returns the values of LeaseHolder for the leases of a NIC.
func (i *Instance) LeaseHolders(name string, device map[string]string) []string {
	return []string{strings.ToLower(i.HWAddr(name, device)), strings.ToLower(i.Name)}
}
