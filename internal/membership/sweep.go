package membership

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// sweep removes expired tokens, claims, ended tokens and resolved warnings past their retention, and joining members
// that have disappeared. It writes nothing in an idle cluster.
//
// It does not watch the state: whether a token has expired is decided when it is used, and the sweep only makes that
// visible.
func (t *term) sweep(ctx context.Context) {
	known := make(firstSeen)
	loop := controller.Loop{Interval: t.set.SweepInterval, Failure: "Expired tokens and joins were not removed; retrying"}
	loop.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error {
		due, next := t.inspect(t.env.Store.Local(), known)
		if !next.IsZero() {
			// The leader stamps the sweep when it appends the entry. One more millisecond makes sure that this is not
			// too early.
			untilNext := min(next.Sub(t.env.Now()), t.set.SweepInterval)
			pass.RepeatIn(max(untilNext, 0) + time.Millisecond)
		}
		if due == nil {
			return nil
		}
		err := t.propose(ctx, state.KindLeaderSweep, due)
		if err == nil && len(due.Lost) > 0 {
			t.env.Log.Warn("Expired joins were removed", "members", due.Lost)
		}
		return err
	})
}

// inspect returns the sweep that is due, nil if none is, and the next known deadline.
func (t *term) inspect(view *raftstore.View, known firstSeen) (due *state.LeaderSweep, next time.Time) {
	d := deadlines{now: t.env.Now()}
	for _, token := range view.Tokens() {
		d.token(token)
		d.due = d.due || view.LacksExpiry(token)
	}
	for _, w := range view.Warnings() {
		if w.Status == api.WarningResolved {
			d.add(w.Updated.Add(state.ResolvedTime))
		}
	}
	joining := view.Joining()
	known.keepOnly(joining)
	var lost []string
	for _, m := range joining {
		silent, _ := t.silence(m.ID, known.since(m.ID))
		if !m.JoinDeadline.After(d.now) && silent >= t.set.LostAfter {
			lost = append(lost, m.ID)
			d.due = true
		}
	}
	if !d.due {
		return nil, d.next
	}
	return &state.LeaderSweep{Lost: lost}, d.next
}

// deadlines finds out whether any of many deadlines has passed, and which one comes next.
type deadlines struct {
	now, next time.Time
	due       bool
}

func (d *deadlines) add(at time.Time) {
	switch {
	case at.IsZero():
	case !at.After(d.now):
		d.due = true
	case d.next.IsZero() || at.Before(d.next):
		d.next = at
	}
}

func (d *deadlines) token(t *state.Token) {
	switch {
	case t.Ended != "":
		d.add(t.EndedAt.Add(state.TombstoneTime))
	case t.Admitted(): // it ends together with its join
	default:
		d.add(t.ExpiresAt)
		if t.ClaimedBy != "" {
			d.add(t.ClaimUntil)
		}
	}
}
