package entities

import (
	"cmp"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// newerKeys are the keys of networks, pools and volumes that a member without state.FeatureMoreKeys would ignore.
var newerKeys = []string{"bridge.multicast_snooping", "dns.include_hosts", "ipv6.ra", "btrfs.compression", "volume.btrfs.compression"}

// checkKeyVersions refuses keys that some members would not apply.
func checkKeyVersions(view *raftstore.View, config map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		tooNew := slices.Contains(newerKeys, key) && !view.Has(state.FeatureMoreKeys)
		if tooNew || isOverlayKey(key) && !view.Has(state.FeatureOverlays) {
			return api.Errorf(api.UpgradeUnfinished, "The key %q cannot be set until all members are upgraded", key)
		}
	}
	return cmp.Or(view.CheckACLKeys(config), view.CheckIsolationKeys(config))
}
