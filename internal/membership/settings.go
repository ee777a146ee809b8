package membership

import (
	"context"
	"time"

	"incusd/internal/resolve"
	"incusd/internal/state"
)

// Settings has the intervals and limits of the package. A zero field means its default.
type Settings struct {
	// LivenessInterval is how often the leader checks the members while one of them does not answer. Otherwise it checks
	// every AnswerWithin, and at once when a member answers again. Default 100 ms. A longer one delays what members show.
	LivenessInterval time.Duration
	// AnswerWithin is how fresh a member's last answer must be for it to be given a role. Default 1 s: several
	// heartbeats. A longer time trusts members that may be dying. As the longest time between two liveness checks, it must
	// stay below half of the offline threshold.
	AnswerWithin time.Duration
	// SettleTime is how long a new leader waits to hear all online members, before it plans without the silent ones.
	// Default 1 s.
	SettleTime time.Duration
	// PlanInterval is how often the leader checks roles and Raft's configuration while no member changes: the targets
	// may have changed. Default 1 s.
	PlanInterval time.Duration
	// CatchUpInterval is the same interval while an online member does not have the log yet. Default 10 ms. A shorter
	// interval speeds up the last step of a join.
	CatchUpInterval time.Duration
	// RetryInterval is the pause after a change that failed. Default 200 ms.
	RetryInterval time.Duration
	// ChangeTimeout limits one change. Default 5 s. If its outcome is not known by then, the leader looks at the
	// state again.
	ChangeTimeout time.Duration
	// SweepInterval is how often the leader looks for tokens and joins that ran out. It also looks at the next known
	// deadline. Default 10 s.
	SweepInterval time.Duration
	// Lookup resolves the name of a joining server that cannot be reached, to explain the failure. It may be nil.
	Lookup resolve.Func
	// LostAfter is how long a joining member whose deadline has passed must have been silent before it is removed.
	// Default 30 s.
	LostAfter time.Duration
	// HandoverTimeout is how long an evacuation waits for another member to take the database role. Default 5 s. A
	// longer time helps where members lag; a shorter one ends the evacuation sooner, without the handover.
	HandoverTimeout time.Duration
	// MaintenanceInterval is how often the leader looks for maintenance that was interrupted, and for members to heal.
	// Default 1 s.
	MaintenanceInterval time.Duration
	// MaintenanceTimeout is how long an evacuation or restoration may take before the leader ends it. Default 1 minute.
	MaintenanceTimeout time.Duration
	// HealConfirm is how long the leader must have been in contact with its quorum, with the member offline all that
	// time, before it heals the member. Default 5 s.
	HealConfirm time.Duration
	// ProbeTimeout limits the wait for a joining server to accept a connection, and for a member to answer. Default 2 s.
	ProbeTimeout time.Duration
	// MaxClockSkew is how far a joining server's clock may be off. Default 1 minute. The clock decides when tokens
	// expire and certificates are valid; with a larger limit those times may be wrong by as much.
	MaxClockSkew time.Duration
	// ClockAgrees reports whether the leader's clock is good enough to renew certificates by it. The daemon provides
	// it. Nil means always.
	ClockAgrees func(ctx context.Context) bool
	// MemberWarnings returns the warnings for which members must be polled. The daemon provides it. Nil means none.
	MemberWarnings func(ctx context.Context) []state.Problem
	// PolledTypes has the types of those warnings. A new leader keeps them open until its first poll.
	PolledTypes []string
}

func (s Settings) withDefaults() Settings {
	def := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	def(&s.LivenessInterval, 100*time.Millisecond)
	def(&s.AnswerWithin, time.Second)
	def(&s.SettleTime, time.Second)
	def(&s.PlanInterval, time.Second)
	def(&s.CatchUpInterval, 10*time.Millisecond)
	def(&s.RetryInterval, 200*time.Millisecond)
	def(&s.ChangeTimeout, 5*time.Second)
	def(&s.SweepInterval, 10*time.Second)
	def(&s.LostAfter, 30*time.Second)
	def(&s.HandoverTimeout, 5*time.Second)
	def(&s.MaintenanceInterval, time.Second)
	def(&s.MaintenanceTimeout, time.Minute)
	def(&s.HealConfirm, 5*time.Second)
	def(&s.ProbeTimeout, 2*time.Second)
	def(&s.MaxClockSkew, time.Minute)
	if s.ClockAgrees == nil {
		s.ClockAgrees = func(context.Context) bool { return true }
	}
	if s.MemberWarnings == nil {
		s.MemberWarnings = func(context.Context) []state.Problem { return nil }
	}
	return s
}
