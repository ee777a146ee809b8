package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// trackLiveness records which members are online, as this leader sees them. It writes only changes.
func (t *term) trackLiveness(ctx context.Context) {
	known := make(firstSeen)
	loop := controller.Loop{
		Watch: controller.Members, Wake: t.raft.Answered(), Interval: t.set.AnswerWithin, Retry: t.set.RetryInterval,
		Failure: "Member liveness was not recorded; retrying",
	}
	loop.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error {
		view := pass.View
		hasSuspect := slices.ContainsFunc(view.Members(), t.isSuspect) // first, so that an answer during this pass is not missed
		changes := t.livenessChanges(view, known)
		if len(changes) == 0 {
			if hasSuspect {
				pass.RepeatAt(wait.Coalesce(time.Now(), t.set.LivenessInterval))
			}
			return nil
		}
		if err := t.propose(ctx, state.KindMemberLiveness, state.MemberLiveness{Changes: changes}); err != nil {
			return err
		}
		t.logLiveness(view, changes)
		return nil // the change starts the next pass
	})
}

// isSuspect reports whether a member's liveness may change at any moment. A member that answers stays online for at least
// the offline threshold, which is over ten seconds.
func (t *term) isSuspect(m *state.Member) bool {
	return m.Fenced == 0 && m.ID != t.env.Store.ID() && !t.answers(m.ID)
}

// livenessChanges compares what this leader sees of each active member with what the state says.
func (t *term) livenessChanges(view *raftstore.View, known firstSeen) []state.LivenessChange {
	members := slices.DeleteFunc(view.Members(), func(m *state.Member) bool { return m.Fenced != 0 })
	known.keepOnly(members)
	threshold := config.GetDuration(view.Config(), "cluster.offline_threshold")
	var changes []state.LivenessChange
	for _, m := range members {
		silent, heard := t.silence(m.ID, known.since(m.ID))
		if m.ID == t.env.Store.ID() {
			silent, heard = 0, true
		}
		if c, ok := memberLiveness(m, silent, heard, threshold, t.env.Now()); ok {
			changes = append(changes, c)
		}
	}
	return changes
}

// memberLiveness decides the liveness of one member. The member is offline after threshold without an answer, and
// online again with the first answer that this leader gets.
func memberLiveness(m *state.Member, silent time.Duration, heard bool, threshold time.Duration, now time.Time) (state.LivenessChange, bool) {
	switch {
	case !m.Offline && silent >= threshold:
		return state.LivenessChange{
			ID:      m.ID,
			Offline: true,
			Since:   now.Add(-silent).UTC(),
			Reason:  fmt.Sprintf("no answer to the leader for %s", silent.Round(time.Second)),
		}, true
	case m.Offline && heard && silent < threshold:
		return state.LivenessChange{ID: m.ID, Since: now.UTC()}, true
	}
	return state.LivenessChange{}, false
}

func (t *term) logLiveness(view *raftstore.View, changes []state.LivenessChange) {
	for _, c := range changes {
		if c.Offline {
			t.env.Log.Warn("Member is offline", "member", memberName(view, c.ID), "reason", c.Reason)
		} else {
			t.env.Log.Info("Member is online", "member", memberName(view, c.ID))
		}
	}
}
