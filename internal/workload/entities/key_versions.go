package entities

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
)

// keyVersions has the command version from which members apply a key of a network, a pool or a volume. An older member
// would ignore the key.
var keyVersions = map[string]int{
	"bridge.multicast_snooping": 4, "dns.include_hosts": 4, "ipv6.ra": 4, "btrfs.compression": 4, "volume.btrfs.compression": 4,
}

// checkKeyVersions refuses keys that some members would not apply.
func checkKeyVersions(view *raftstore.View, config map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if view.CommandVersion() < keyVersions[key] || view.CommandVersion() < 3 && isOverlayKey(key) {
			return api.Errorf(api.UpgradeUnfinished, "The key %q cannot be set until all members are upgraded", key)
		}
	}
	return nil
}
