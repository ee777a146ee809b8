package raftstore

import (
	"context"
	"sync"

	"incusd/internal/shared/buildinfo"
	"incusd/internal/state"
)

// A peerBuild describes the daemon of another member. Its zero value means that nothing is known.
type peerBuild struct {
	version string
	knows   int // the newest command version
}

// BuildKnows returns the newest command version that a member's build knows; 0 if this member has not heard it yet.
// After the other member was restarted with another build, the number is that of the former build until this member
// connects again.
func (s *Store) BuildKnows(id string) int {
	if id == s.cfg.ID {
		return state.CommandVersion
	}
	return s.builds.Get(id).knows
}

// askBuilds completes the contacts of a leader that is too old to know about versions, by asking the members themselves.
func (s *Store) askBuilds(ctx context.Context, contacts *Contacts) {
	contacts.Build = buildinfo.Unnumbered
	var wg sync.WaitGroup
	for i := range contacts.Members {
		c := &contacts.Members[i]
		if c.ID == s.cfg.ID {
			c.Build = buildinfo.Version()
			continue
		}
		wg.Go(func() {
			_, _ = s.Probe(ctx, c.ID) // without an answer, the member's last word counts
			c.Build = s.builds.Get(c.ID).version
		})
	}
	wg.Wait()
}
