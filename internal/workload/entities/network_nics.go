package entities

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/raftstore"
)

// checkProfileNICs rejects static addresses that a change adds to a profile if their bridge cannot assign them.
func checkProfileNICs(view *raftstore.View, project string, before, after map[string]api.ConfigMap) error {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		var bridge *network.Network
		if row := view.BridgeOf(project, after[name]); row != nil {
			if !row.Created {
				continue // a pending network has no subnet yet
			}
			bridge = &network.Network{Name: row.Name, Type: row.Type, Config: row.Config}
		}
		err := cmp.Or(network.CheckNICGateways(before[name], after[name]), network.CheckNICAddresses(bridge, before[name], after[name]))
		if err != nil {
			return fmt.Errorf("Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}
