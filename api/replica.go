package api

import "time"

// States of a Replica.
const (
	// ReplicaUnassigned: no member can hold the replica, or the instance cannot have one.
	ReplicaUnassigned = "unassigned"
	// ReplicaInitializing: the holder has no complete round yet.
	ReplicaInitializing = "initializing"
	// ReplicaCurrent: the rounds keep up with the interval.
	ReplicaCurrent = "current"
	// ReplicaStale: the last round is older than twice the interval and 30 seconds, or the answering member has no quorum.
	ReplicaStale = "stale"
	// ReplicaFailing: the latest attempt at a round has failed. An earlier round can still be promoted.
	ReplicaFailing = "failing"
	// ReplicaDamaged: a verification has found a difference, which is not repaired yet.
	ReplicaDamaged = "damaged"
	// ReplicaPromoting: the new owner is creating the instance's volumes from the replica.
	ReplicaPromoting = "promoting"
)

// States of the automatic failover of a Replica.
const (
	// FailoverManual: replication.failover is not auto.
	FailoverManual = "manual"
	// FailoverInactive: the instance is stopped.
	FailoverInactive = "inactive"
	// FailoverArming: the owner has not fenced the instance yet.
	FailoverArming = "arming"
	// FailoverProtected: the holder takes over if the owner fails.
	FailoverProtected = "protected"
	// FailoverClaimed: the holder is waiting for the owner's lease to expire, or for the owner to return from a shutdown.
	FailoverClaimed = "claimed"
	// FailoverPaused: cluster.failover_paused is set.
	FailoverPaused = "paused"
	// FailoverUnprotected: the holder would not take over.
	FailoverUnprotected = "unprotected"
)

// A Replica is the asynchronous copy of an instance and its custom volumes on another member. Incus does not have it.
type Replica struct {
	Instance string `json:"instance" yaml:"instance"`
	Project  string `json:"project" yaml:"project"`
	// Owner runs the instance, and Holder has the replica. Holder is empty in the state ReplicaUnassigned.
	Owner        string `json:"owner" yaml:"owner"`
	OwnerOnline  bool   `json:"owner_online" yaml:"owner_online"`
	Holder       string `json:"holder" yaml:"holder"`
	HolderOnline bool   `json:"holder_online" yaml:"holder_online"`
	// HolderEvacuated says that a promotion ends the holder's evacuation, which only an administrator may do.
	HolderEvacuated bool `json:"holder_evacuated,omitempty" yaml:"holder_evacuated,omitempty"`
	// OwnerUnavailablePool names a pool of the instance that is unavailable on the owner, which then allows a takeover.
	OwnerUnavailablePool string `json:"owner_unavailable_pool,omitempty" yaml:"owner_unavailable_pool,omitempty"`
	// NextHolder is receiving its first round, after which it replaces Holder.
	NextHolder string `json:"next_holder,omitempty" yaml:"next_holder,omitempty"`
	// Epoch changes with each of these members.
	Epoch uint64 `json:"epoch" yaml:"epoch"`
	State string `json:"state" yaml:"state"`
	// Interval is replication.interval or its default, as a duration such as 1m0s. It is 0s if the instance cannot have a replica.
	Interval string `json:"interval" yaml:"interval"`
	// Round is the number of the last complete round, which has all writes before CapturedAt. Both are zero without one, and
	// AgeSeconds is then -1.
	Round      uint64    `json:"round" yaml:"round"`
	CapturedAt time.Time `json:"captured_at" yaml:"captured_at"`
	AgeSeconds int64     `json:"age_seconds" yaml:"age_seconds"`
	// Failure is why the latest round, the choice of a holder or the promotion has failed.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
	// Failover is the state of automatic failover. FailoverReason explains FailoverUnprotected, or a delay of the takeover.
	Failover       string `json:"failover" yaml:"failover"`
	FailoverReason string `json:"failover_reason,omitempty" yaml:"failover_reason,omitempty"`
	// Ineligible is why automatic failover is impossible until the instance or the cluster is changed, also for a stopped instance.
	Ineligible string `json:"ineligible,omitempty" yaml:"ineligible,omitempty"`
	// FailoverTimeout is the number of seconds from a failure of the owner to the takeover, which follows
	// cluster.failover_timeout; 0 unless failover is armed.
	FailoverTimeout int64 `json:"failover_timeout,omitempty" yaml:"failover_timeout,omitempty"`
	// VerifiedAt is when the replica was last found or made equal to the instance's volumes; zero if never. Difference names the
	// files that have differed, until a verification finds none.
	VerifiedAt time.Time `json:"verified_at,omitzero" yaml:"verified_at,omitempty"`
	Difference string    `json:"difference,omitempty" yaml:"difference,omitempty"`
	// Promotion is the latest takeover, if there was one.
	Promotion *ReplicaPromotion `json:"promotion,omitempty" yaml:"promotion,omitempty"`
}

// A ReplicaPromotion is a takeover by the holder of a replica.
type ReplicaPromotion struct {
	At time.Time `json:"at" yaml:"at"`
	// From is the former owner. Its writes after CapturedAt were not in the replica.
	From       string    `json:"from" yaml:"from"`
	CapturedAt time.Time `json:"captured_at" yaml:"captured_at"`
	Cause      string    `json:"cause" yaml:"cause"`
	// Undone says that From has got the instance back with all its data, because the container had not started on the holder.
	Undone bool `json:"undone,omitempty" yaml:"undone,omitempty"`
}

// Actions of a ReplicaPost.
const (
	// ReplicaSync runs a round.
	ReplicaSync = "sync"
	// ReplicaVerify compares the replica with the instance's volumes, and repairs it if they differ. The metadata of the operation
	// then has the keys "difference" and "advice".
	ReplicaVerify = "verify"
	// ReplicaSwitchOver moves the instance to the holder, which loses no data. The owner must be online.
	ReplicaSwitchOver = "switchover"
	// ReplicaTakeOver makes the holder the owner with the data of the last round. The owner must be unreachable, or lack
	// a pool of the instance.
	ReplicaTakeOver = "takeover"
)

// ReplicaPost is POST /1.0/instances/NAME/replica.
type ReplicaPost struct {
	Action string `json:"action" yaml:"action"`
	// Epoch, if not 0, makes a switchover or a takeover fail if the Replica has another one.
	Epoch uint64 `json:"epoch,omitempty" yaml:"epoch,omitempty"`
	// SkipReadiness allows a takeover although the replica lacks a volume, or the holder could not start the container.
	SkipReadiness bool `json:"skip_readiness,omitempty" yaml:"skip_readiness,omitempty"`
	// KillAfter, if set, lets a switchover kill a container that has not shut down after that many seconds.
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
}

// Causes of a DivergedCopy.
const (
	// DivergedByTakeover: it is what the former owner of a promoted instance has of it, including the unreplicated writes.
	DivergedByTakeover = "takeover"
	// DivergedByRepair: it is a replica as it was before a verification has repaired it.
	DivergedByRepair = "repair"
	// DivergedByRestore: it is a replica that may be newer than its instance, whose state or disks were restored.
	DivergedByRestore = "restore"
)

// A DivergedCopy is another version of an instance's volumes, which is kept until a user recovers or discards it.
type DivergedCopy struct {
	ID string `json:"id" yaml:"id"`
	// Instance is the name of the copy's instance. If InstanceGone is set, that instance has been deleted or has left the project,
	// and the name, which it had at CreatedAt, may belong to another one.
	Instance     string `json:"instance" yaml:"instance"`
	InstanceGone bool   `json:"instance_gone,omitempty" yaml:"instance_gone,omitempty"`
	Project      string `json:"project" yaml:"project"`
	Location     string `json:"location" yaml:"location"`
	// Cause is empty before release 0.6.0, which has only takeovers.
	Cause string `json:"cause" yaml:"cause"`
	// Available is false until the member has returned and set the copy aside.
	Available bool `json:"available" yaml:"available"`
	// Volumes has the names of the custom volumes in the copy.
	Volumes []string `json:"volumes" yaml:"volumes"`
	// DivergedAt is the capture time of the promoted round, and CreatedAt the time of the promotion. For the other causes, both are
	// the time of the copy.
	DivergedAt time.Time `json:"diverged_at" yaml:"diverged_at"`
	CreatedAt  time.Time `json:"created_at" yaml:"created_at"`
}

// DivergedCopyPost is POST /1.0/diverged-copies/ID, which turns the copy into a stopped instance.
type DivergedCopyPost struct {
	Name string `json:"name" yaml:"name"`
}
