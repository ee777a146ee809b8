package metrics

import "incusd/internal/host/storage"

// addPoolSpace adds the space of this member's storage pools, which are given by name.
func (s *samples) addPoolSpace(pools map[string]storage.Space) {
	for name, space := range pools {
		s.gauge("incus_storage_pool_size_bytes", "Size of a storage pool on this member, without the blocks that its file system keeps back.",
			float64(space.Size()), "pool", name)
		s.gauge("incus_storage_pool_used_bytes", "Used space of a storage pool on this member.", float64(space.Used), "pool", name)
		for _, r := range space.Resources() {
			s.gauge("incus_storage_pool_used_ratio",
				"Used part of a storage pool's resource, from 0 to 1: data, inodes, metadata (btrfs), thin_data or thin_metadata.",
				r.Ratio, "pool", name, "resource", r.Name)
		}
	}
}
