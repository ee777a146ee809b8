package state

import "incusd/api"

// Keys of an instance that decide its member.
const (
	// PlacementGroupKey names the instances of a project that are spread over members and failure domains.
	PlacementGroupKey = "placement.group"
	// ClusterGroupKey is the cluster group that the instance was placed in, and to which an evacuation confines it.
	ClusterGroupKey = "volatile.cluster.group"
	// EvacuationOriginKey names the member from which an evacuation has moved the instance.
	EvacuationOriginKey = "volatile.evacuate.origin"
)

// CheckPlacementGroup rejects PlacementGroupKey while a member would ignore it.
func (v *View) CheckPlacementGroup(config map[string]string) error {
	if config[PlacementGroupKey] != "" && !v.Has(FeaturePlacementKeys) {
		return api.Errorf(api.UpgradeUnfinished, "The key %s requires that all members run a version that supports it", PlacementGroupKey).
			WithHint("upgrade the members that incus cluster doctor reports, then try again")
	}
	return nil
}

// renameInInstances replaces the name of a member or a cluster group in the key that refers to it.
func (tx *transaction) renameInInstances(key, former, name string) {
	if !tx.has(FeaturePlacementKeys) {
		return
	}
	for _, i := range instanceTable.list(tx.Txn, primary) {
		if i.Config[key] == former {
			i = i.Clone()
			i.Config[key] = name
			instanceTable.put(tx, i)
		}
	}
}
