package identity

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
)

const (
	// clockTolerance is the accepted clock offset between two members. It is small compared with the six months by
	// which a renewal precedes the expiry.
	clockTolerance = time.Hour
	// clockSample is the number of members that are asked for the time.
	clockSample = 7
	// clockSyncDelay is how long after the daemon's start a server without peers distrusts its clock: some clocks start
	// in 1970, or far in the future, until NTP sets them.
	clockSyncDelay = 2 * time.Minute
)

// A ClockCheck keeps a wrong wall clock from triggering certificate renewals.
type ClockCheck struct {
	controller.Env
	// Offsets returns the clock offsets of those members that answer.
	Offsets func(ctx context.Context, members []*state.Member) []time.Duration
	// Started is when the daemon started, by the monotonic clock.
	Started time.Time
}

// Agrees reports whether at least one other member agrees with this server's clock, and those that agree, including
// this one, outnumber those that differ. If the clocks of two members differ, neither renews, and the doctor reports
// them. Agrees blocks for up to two seconds.
func (c ClockCheck) Agrees(ctx context.Context) bool {
	view := c.Store.Local()
	others := slices.DeleteFunc(view.Members(), func(m *state.Member) bool { return m.ID == c.Store.ID() || m.Fenced != 0 })
	if !view.Cluster().Enabled || len(others) == 0 {
		return time.Since(c.Started) >= clockSyncDelay
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	agree, differ := 0, 0
	for _, offset := range c.Offsets(ctx, others[:min(len(others), clockSample)]) {
		if offset.Abs() <= clockTolerance {
			agree++
		} else {
			differ++
		}
	}
	if differ > 0 {
		c.Log.Warn("member clocks differ, which can postpone certificate renewal; synchronize them, for example with NTP", "agree", agree, "differ", differ)
	}
	return agree > 0 && agree+1 > differ
}
