package state

// A TakeoverPhase says how far the holder of a replica is from running its instance. It is derived from the row, and not stored.
//
// Some facts last through several phases, and so are none: Protection.Draining, which delays the start beside the activation;
// Protection.Unconfirmed and Replication.Recovered, which follow a recovery; and FailedTakeover, which is about a member.
type TakeoverPhase int

const (
	// PhaseDisarmed: only a user can promote the replica. Every takeover ends in this phase.
	PhaseDisarmed TakeoverPhase = iota
	// PhaseArmed: the owner obeys its lease, and the holder may claim the instance.
	PhaseArmed
	// PhaseAwaiting: the lease is armed, and the holder waits for the owner to boot after a power failure of all members.
	PhaseAwaiting
	// PhaseClaimed: the lease is armed, and the holder waits for it to expire.
	PhaseClaimed
	// PhaseReleased: the owner has shut down after a last round, and the holder waits for its return.
	PhaseReleased

	// PhaseActivating: the new owner creates the volumes.
	PhaseActivating
	// PhasePromoted: the volumes exist, the container has not run, and the takeover can be undone.
	PhasePromoted
	// PhaseStarting: the container may have run on the new owner, so the takeover cannot be undone unless that start fails.
	PhaseStarting
)

// Phase returns the phase of the replication's takeover.
func (r *Replication) Phase() TakeoverPhase {
	switch p := r.Protection; {
	case r.Activating != nil:
		return PhaseActivating
	case r.Takeover != nil && r.Takeover.Starting:
		return PhaseStarting
	case r.Takeover != nil:
		return PhasePromoted
	case p.Released:
		return PhaseReleased
	case p.Claimed:
		return PhaseClaimed
	case p.Awaiting:
		return PhaseAwaiting
	case p.Armed:
		return PhaseArmed
	}
	return PhaseDisarmed
}

// IsArmed reports whether the owner obeys its lease in a phase.
func (p TakeoverPhase) IsArmed() bool {
	return p == PhaseArmed || p == PhaseAwaiting || p == PhaseClaimed
}
