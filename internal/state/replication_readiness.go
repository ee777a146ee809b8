package state

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
)

// A member is ready for an instance if it could start the container now. The tables show one part of that, such as the
// status of its pools. The member checks the other part on its host, such as free space and ports, and reports it.

// A FailedTakeover is a takeover that was undone because the container did not start. The member counts as not ready until a
// user asks for another attempt, or until it reports an obstacle, which is then taken for the cause.
type FailedTakeover struct {
	Member string `json:"member"`
	Reason string `json:"reason"`
}

const (
	KindReplicaReadiness = "replica.readiness"
	KindReplicaRetry     = "replica.retry"
)

var replicationReadinessCommands = []command{
	declare(KindReplicaReadiness, applyReplicaReadiness, requireAdmin),
	declare(KindReplicaRetry, applyReplicaRetry, requireAdmin),
}

// ReplicaReadiness is the body of "replica.readiness": a member has checked its host for the instances whose
// replicas it holds or receives. Other instances are ignored.
type ReplicaReadiness struct {
	Member string `json:"member"`
	// Obstacles has, by instance ID, why the member could not start the container; "" if it could.
	Obstacles map[string]string `json:"obstacles"`
}

func applyReplicaReadiness(tx *transaction, b *ReplicaReadiness) (any, error) {
	if tx.cmd.Origin != "" && tx.cmd.Origin != b.Member {
		return nil, refuse(api.NotOwner)
	}
	for _, id := range slices.Sorted(maps.Keys(b.Obstacles)) {
		r, ok := replicationTable.get(tx.Txn, primary, id)
		if !ok || b.Member != r.Holder && b.Member != r.NextHolder {
			continue
		}
		next := *r
		next.Obstacles = map[string]string{}
		maps.Copy(next.Obstacles, r.Obstacles)
		next.Obstacles[b.Member] = TruncateReason(b.Obstacles[id])
		if b.Obstacles[id] != "" && r.FailedTakeover.Member == b.Member {
			next.FailedTakeover = FailedTakeover{}
		}
		replicationTable.put(tx, &next)
	}
	return nil, nil
}

// ReplicaRetry is the body of "replica.retry": it clears Replication.FailedTakeover.
type ReplicaRetry struct {
	Instance string `json:"instance"`
}

func applyReplicaRetry(tx *transaction, b *ReplicaRetry) (any, error) {
	if r, ok := replicationTable.get(tx.Txn, primary, b.Instance); ok {
		next := *r
		next.FailedTakeover = FailedTakeover{}
		replicationTable.put(tx, &next)
	}
	return nil, nil
}

// MemberObstacle returns why a member could not start an instance even with a complete replica, as far as the tables show; ""
// if they show no reason.
func (v *View) MemberObstacle(r *Replication, member string) string {
	if obstacle := v.poolObstacle(r, member); obstacle != "" {
		return obstacle
	}
	if m, ok := v.Member(member); ok && m.MeshPending && v.CheckHolderLinked(r, member) != nil { // a replacement inherits replicas
		return NoLinks
	}
	if r.FailedTakeover.Member == member && member != "" {
		return r.FailedTakeover.Reason + " (at the last takeover; after a repair, run incus replica sync)"
	}
	if r.Obstacles[member] != "" {
		return r.Obstacles[member]
	}
	// The leader raises this warning. The member may be too far behind to report anything, or to claim.
	if w, ok := v.WarningOf(Problem{Type: WarnDiskFull, Member: member}); ok && w.Status != api.WarningResolved {
		return "the disk of its state directory is full"
	}
	return ""
}

func (v *View) poolObstacle(r *Replication, member string) string {
	i, _ := v.Instance(r.Instance)
	for _, volume := range v.ReplicaVolumesOf(i) {
		if poolCondition(v.txn, member, volume.Pool).IsUnavailable() {
			return fmt.Sprintf("storage pool %q is unavailable", volume.Pool)
		}
	}
	return ""
}

// HolderObstacle returns why the holder could not start an instance with all its volumes now, or "". The state of failover,
// the claim and a manual takeover depend on it.
func (v *View) HolderObstacle(r *Replication) string {
	if obstacle := v.MemberObstacle(r, r.Holder); obstacle != "" {
		return holderCannotStart + obstacle
	}
	return v.MissingVolume(r)
}

const holderCannotStart = "the holder could not start it: "

// MissingVolume describes an attached volume that a takeover would leave behind; "" if there is none, or no replica.
func (v *View) MissingVolume(r *Replication) string {
	if r.Last == nil {
		return ""
	}
	i, _ := v.Instance(r.Instance)
	promoted := v.read().promotedVolumes(r, i)
	for _, volume := range v.AttachedVolumes(i) {
		if e, _ := v.Entity(volume.Parent); !hasVolume(promoted, volume.Parent) {
			return fmt.Sprintf("the replica lacks the volume %q", e.Name)
		}
	}
	return ""
}

// awaitsReadiness reports whether the holder of an instance with automatic failover has yet to check its host.
func (v *View) awaitsReadiness(r *Replication) bool {
	_, checked := r.Obstacles[r.Holder]
	return !checked && !r.Protection.Armed && v.Has(featureReadiness)
}

// IsDownForPool reports whether the container of a replicated instance cannot run on its owner for lack of a pool. If a pool only
// cannot be mounted, the container may still be running from it until its start has failed.
func (v *View) IsDownForPool(r *Replication) bool {
	i, _ := v.Instance(r.Instance)
	_, condition := v.UnavailablePool(r, r.Owner)
	return condition == PoolFailed || condition == PoolUnmountable && i.Failure != ""
}

// CheckNoHandoverDue fails if an instance has automatic failover, and one of its pools is unavailable on its owner.
func (v *View) CheckNoHandoverDue(i *Instance) error {
	r, ok := v.Replication(i.ID)
	if !ok || !r.Protection.Auto {
		return nil
	}
	pool, _ := v.UnavailablePool(r, r.Owner)
	if pool == "" {
		return nil
	}
	effect := "prevent that"
	if i.Ephemeral {
		effect = "delete this ephemeral instance"
	}
	return api.Errorf(api.Unavailable, "Instance %q may be taken over, because storage pool %q is unavailable", i.Name, pool).
		WithHint("see incus replica list; to %s: incus stop %s --project %s", effect, i.Name, i.Project)
}

// shouldRun reports whether a replicated instance is meant to run. Before FeatureIntent, one whose autostart has given up is not, unless
// the cause may be an unavailable pool, which another member would not have.
func (v *View) shouldRun(r *Replication, i *Instance) bool {
	if !i.HasFailedToStart() || v.Has(FeatureIntent) {
		return i.Running
	}
	pool, _ := v.UnavailablePool(r, r.Owner)
	return pool != "" && v.Has(featurePoolFailures)
}
