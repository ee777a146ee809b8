package daemon

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"incusd/internal/doctor"
	"incusd/internal/state"
)

const (
	// clockTolerance is how far the clocks of two members may differ when a certificate is renewed. That is little,
	// since a certificate is renewed half a year before it ends.
	clockTolerance = time.Hour
	// clockAsked is how many members are asked for the time.
	clockAsked = 7
	// clockSettles is how long after the daemon's start the clock of a server without other members is not trusted:
	// some clocks begin in 1970, or in the far future, until the network has set them.
	clockSettles = 2 * time.Minute
)

// clockAgrees reports whether this server may renew certificates by its clock. At least one other member must agree
// with the clock, and the members that agree, with this one, must outnumber those that differ. If two members differ,
// nobody knows which one is wrong, so neither of them renews; the doctor names them. clockAgrees blocks for a second
// or two.
func (d *Daemon) clockAgrees(ctx context.Context) bool {
	view := d.current.Local()
	others := slices.DeleteFunc(view.Members(), func(m *state.Member) bool { return m.ID == d.current.ID() || m.Fenced != 0 })
	if !view.Cluster().Enabled || len(others) == 0 {
		return time.Since(d.begun) >= clockSettles
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	offsets := doctor.ClockOffsets(ctx, d.peers.To, others[:min(len(others), clockAsked)], d.cfg.Now)
	agree, differ := 0, 0
	for _, offset := range offsets {
		if offset.Abs() <= clockTolerance {
			agree++
		} else {
			differ++
		}
	}
	if differ > 0 {
		d.log.Warn("a certificate is not renewed while the members' clocks differ: set them, for example with NTP", "agree", agree, "differ", differ)
	}
	return agree > 0 && agree+1 > differ
}
