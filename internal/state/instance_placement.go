package state

// Keys of an instance that decide its member.
const (
	// PlacementGroupKey names the instances of a project that are spread over members and failure domains.
	PlacementGroupKey = "placement.group"
	// ClusterGroupKey is the cluster group that the instance was placed in, and to which an evacuation confines it.
	ClusterGroupKey = "volatile.cluster.group"
	// EvacuationOriginKey names the member from which an evacuation has moved the instance.
	EvacuationOriginKey = "volatile.evacuate.origin"
)

// renameInInstances replaces the name of a member or a cluster group in the key that refers to it.
func (tx *transaction) renameInInstances(key, former, name string) {
	if !tx.has(featurePlacementKeys) {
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
