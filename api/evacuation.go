package api

// The actions of a ClusterEvacuationStep.
const (
	EvacuationMigrate   = "migrate"
	EvacuationStop      = "stop"
	EvacuationForceStop = "force-stop"
	// EvacuationWait means that the instance is planned when its current operation has ended.
	EvacuationWait = "wait"
	// EvacuationFail means that the instance must move and cannot, which fails the evacuation.
	EvacuationFail = "fail"
	// EvacuationMoveReplica and EvacuationKeepReplica are for another member's container with automatic failover, whose replica
	// the evacuated member holds. The replica passes to a third member, or stays because none can take it.
	EvacuationMoveReplica = "move-replica"
	EvacuationKeepReplica = "keep-replica"
)

// ClusterEvacuationStep is an item of GET /internal/cluster/members/NAME/evacuation: what an evacuation would do with an
// instance. Incus does not have this call.
type ClusterEvacuationStep struct {
	Project  string `json:"project" yaml:"project"`
	Instance string `json:"instance" yaml:"instance"`
	Action   string `json:"action" yaml:"action"`
	// Target is the member that the instance moves to; empty for other actions.
	Target string `json:"target" yaml:"target"`
	// Reason explains the target, or why the instance does not move.
	Reason string `json:"reason" yaml:"reason"`
	// Obstacle is why a container that stays would not start again on its member.
	Obstacle string `json:"obstacle,omitempty" yaml:"obstacle,omitempty"`
	// Unprotected is why a container with automatic failover would run without it after the evacuation.
	Unprotected string `json:"unprotected,omitempty" yaml:"unprotected,omitempty"`
	// Outage is why a running container would lose a part of its network on the target, with the remedy.
	Outage string `json:"outage,omitempty" yaml:"outage,omitempty"`
	// Excluded has the other members, except those that only have more instances.
	Excluded []ClusterExclusion `json:"excluded,omitempty" yaml:"excluded,omitempty"`
}

// ClusterExclusion says why placement has not chosen a member.
type ClusterExclusion struct {
	Member string `json:"member" yaml:"member"`
	Reason string `json:"reason" yaml:"reason"`
}
