package state

import (
	"fmt"
	"maps"
	"slices"
)

// A Suspension is why the holder must not take over before the next round, although the lease may be armed. The zero value is none.
type Suspension string

const (
	// SuspendedByAge: the owner has renewed its lease while the replica was older than replication.max_age. Without this record,
	// the replica was young enough at the owner's failure, however long ago that was.
	SuspendedByAge Suspension = "age"
	// SuspendedByOwner: the owner has shut down, and could not disarm the lease.
	SuspendedByOwner Suspension = "owner-shutdown"
	// SuspendedByCluster: a member has shut down, and none has heard the owner since all members were off.
	SuspendedByCluster Suspension = "cluster-shutdown"
)

func (s Suspension) describe(r *Replication) string {
	switch s {
	case SuspendedByAge:
		return fmt.Sprintf("the replica is older than %s (%s)", ReplicationMaxAge, r.Protection.MaxAge)
	case SuspendedByOwner:
		return AwaitOwner("the owner has shut down without a quorum, and so without a last round")
	}
	return AwaitOwner("all members have shut down, and the replica may lack the owner's last writes")
}

// AwaitOwner completes the reason why a holder does not take over from an owner that has shut down.
func AwaitOwner(reason string) string {
	return reason + "; the holder waits for the owner, or for incus replica promote"
}

const KindFailoverSuspend = "failover.suspend"

// FailoverSuspend is the body of "failover.suspend". It has suspensions by instance ID. Those that a round has overtaken are ignored.
type FailoverSuspend struct {
	Instances map[string]SuspensionReport `json:"instances"`
}

// A SuspensionReport has the Rounds of the replication at the time of its cause.
type SuspensionReport struct {
	Cause  Suspension `json:"cause"`
	Rounds uint64     `json:"rounds"`
}

func applyFailoverSuspend(tx *transaction, b *FailoverSuspend) (any, error) {
	for _, id := range slices.Sorted(maps.Keys(b.Instances)) {
		r, ok := replicationTable.get(tx.Txn, primary, id)
		if ok && r.Protection.Auto && !r.Protection.Released && r.Rounds == b.Instances[id].Rounds {
			next := *r
			next.Protection.Suspended = b.Instances[id].Cause
			replicationTable.put(tx, &next)
		}
	}
	return nil, nil
}
