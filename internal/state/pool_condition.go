package state

import "github.com/hashicorp/go-memdb"

// A PoolCondition says whether a member can use a storage pool, as far as it has reported. Later values are worse for an instance
// that has data in the pool. A pool that is full or slow is available.
type PoolCondition int

const (
	// PoolAbsent: the pool does not exist, or the member has not created it.
	PoolAbsent PoolCondition = iota
	PoolAvailable
	// PoolUnmountable: the member cannot mount the pool. Containers may still be running from it, and its disk may only be late.
	PoolUnmountable
	// PoolFailed: a probe has shown that the disk has failed.
	PoolFailed
)

// IsUnavailable reports whether the member has the pool, but cannot use it.
func (c PoolCondition) IsUnavailable() bool { return c == PoolUnmountable || c == PoolFailed }

// PoolCondition returns the condition of the pool that this is a part of.
func (m EntityMember) PoolCondition() PoolCondition {
	switch {
	case m.Status == EntityCreated:
		return PoolAvailable
	case m.Status != EntityUnavailable:
		return PoolAbsent
	case m.Failed:
		return PoolFailed
	}
	return PoolUnmountable
}

func poolCondition(txn *memdb.Txn, member, name string) PoolCondition {
	pool, ok := entityTable.get(txn, "name", sortKey(EntityPool, "", "", name))
	if !ok {
		return PoolAbsent
	}
	return pool.Members[member].PoolCondition()
}

// UnavailablePool returns the first pool in the worst condition among those of an instance that are unavailable on a member, or ""
// and PoolAvailable.
func (v *View) UnavailablePool(r *Replication, member string) (name string, worst PoolCondition) {
	i, _ := v.Instance(r.Instance)
	worst = PoolAvailable
	for _, volume := range v.ReplicaVolumesOf(i) {
		if pool, ok := v.Pool(volume.Pool); ok && pool.Members[member].PoolCondition() > worst {
			name, worst = pool.Name, pool.Members[member].PoolCondition()
		}
	}
	return name, worst
}
