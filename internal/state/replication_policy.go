package state

import (
	"time"

	"incusd/api"
)

// DefaultReplicationInterval applies to an instance that has automatic failover and no replication.interval.
const DefaultReplicationInterval = time.Minute

// A replicationPolicy says whether an instance is to be replicated, and how often.
type replicationPolicy struct {
	// interval is zero if the instance is not to be replicated.
	interval time.Duration
	// optional says that only a profile's replication.failover asks for the replica. Such a profile also serves instances that
	// cannot have a replica, and those run without one; see replicaRefusal.
	optional bool
}

// replicationPolicyOf is the only function that derives the policy from the keys. config is the expanded configuration of i.
func (v *View) replicationPolicyOf(i *Instance, config map[string]string) replicationPolicy {
	if interval, _ := time.ParseDuration(config[ReplicationInterval]); interval > 0 {
		return replicationPolicy{interval: interval}
	}
	if config[ReplicationFailover] != "auto" || !v.Has(FeatureDefaultInterval) {
		return replicationPolicy{}
	}
	policy := replicationPolicy{interval: DefaultReplicationInterval, optional: i.Config[ReplicationFailover] == ""}
	if p, ok := projectOf(v.txn, i.Project); ok && p.restricted() {
		shortest, _ := time.ParseDuration(p.Config[restrictedInterval])
		policy.interval = max(policy.interval, shortest)
	}
	return policy
}

// wantsReplica reports whether the keys of an instance ask for a replica.
func (v *View) wantsReplica(i *Instance) bool {
	return v.replicationPolicyOf(i, expanded(v.txn, i).Config).interval > 0
}

// replicaRefusal returns why an instance does not get an optional replica, or "". It does not apply to an existing replica: a
// change that conflicts with one is rejected, so that no replica is deleted as a side effect.
func (tx *readTx) replicaRefusal(i *Instance, devices map[string]map[string]string) string {
	if i.Ephemeral {
		return "the instance is ephemeral"
	}
	r := &Replication{Volumes: replicatedVolumes(tx.Txn, i, devices)}
	if e := tx.sharedVolume(r, i); e != nil {
		return "it shares the storage volume " + e.Name + " with another instance"
	}
	if err := tx.permitReplica(&Replication{}, r); err != nil {
		return "a replica would exceed the project's limits: " + api.AsError(err).Message
	}
	return ""
}

// WhyUnreplicated returns why an instance has no replication although its keys ask for one; otherwise "".
func (v *View) WhyUnreplicated(i *Instance) string {
	if _, ok := v.Replication(i.ID); ok || i.Phase == InstanceDeleting || !v.wantsReplica(i) {
		return ""
	}
	if why := v.read().replicaRefusal(i, expanded(v.txn, i).Devices); why != "" {
		return why
	}
	return "it could not have a replica, and gets one with its next start or change"
}

// reviewReplications makes the command follow the replications of the instances with automatic failover, whose policy it may
// have changed.
func (tx *transaction) reviewReplications(instances []*Instance) {
	if !tx.view().Has(FeatureDefaultInterval) {
		return
	}
	for _, i := range instances {
		if expanded(tx.Txn, i).Config[ReplicationFailover] == "auto" {
			tx.replicated = append(tx.replicated, i.ID)
		}
	}
}

// remainingUsers returns the instances that lack their optional replica, and are the only user of a volume that a changed instance
// had before the command. They may have stopped sharing it.
func (tx *transaction) remainingUsers() (all []*Instance) {
	view := tx.view()
	if !view.Has(FeatureDefaultInterval) {
		return nil
	}
	var volumes []string
	for _, id := range distinct(tx.parents) {
		if before, ok := instanceTable.get(tx.before, primary, id); ok {
			for _, v := range attachedVolumes(tx.before, before, expanded(tx.before, before).Devices) {
				volumes = append(volumes, v.Parent)
			}
		}
	}
	for _, id := range distinct(volumes) {
		if e, ok := view.Entity(id); ok {
			if users := view.OtherUsers(e, ""); len(users) == 1 && view.WhyUnreplicated(users[0]) != "" {
				all = append(all, users[0])
			}
		}
	}
	return all
}

// applyDefaultInterval is the migration to FeatureDefaultInterval. Before it, only a recovery or a join with data could add an
// instance with automatic failover and no interval, which then had no replica.
func (tx *transaction) applyDefaultInterval() {
	tx.reviewReplications(instanceTable.list(tx.Txn, primary))
}
