package raftstore

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// askIfNewer connects to a fenced member that claims to be of a later ancestry. A fenced member's key alone must not
// be enough to fence this member: the hosts that a recovery leaves behind are given away, and their keys with
// them. But a server that answers at the member's address in the tables is believed, like every other member.
func (s *Store) askIfNewer(id string) {
	if !s.confirming.CompareAndSwap(false, true) {
		return
	}
	if !s.spawn(func() {
		defer s.confirming.Store(false)
		if conn, err := s.dial(s.ctx, id, purposeCall); err == nil {
			conn.Close()
		}
	}) {
		s.confirming.Store(false)
	}
}

// explain asks the member that was met how the recovery came about, since the recovery is in that member's log.
// Without an answer it returns reason.
func (s *Store) explain(by string, reason *api.Error) *api.Error {
	peer, ok := s.peer(by)
	if !ok {
		return reason
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.Call)
	defer cancel()
	conn, err := s.link().open(ctx, peer, purposeCall)
	var refused *refusedError
	switch {
	case err == nil:
		conn.Close()
	case errors.As(err, &refused) && s.ancestry().relationOf(refused.Ancestry) == ancestryNewer:
		return refused.welcome.Error
	}
	return reason
}

// fencedPause is the time between two rounds in which a leader connects to the fenced members.
const fencedPause = 2 * time.Second

// maxTelling bounds how many of them it connects to at the same time.
const maxTelling = 16

// tellFenced connects to each fenced member every fencedPause, until ctx ends. A fenced member that still runs in an
// earlier incarnation learns from the opening messages that there is a later one.
func (s *Store) tellFenced(ctx context.Context) {
	for {
		view := s.fsm.state.View()
		s.tell(ctx, fenced(view))
		if !wait.Sleep(ctx, fencedPause) {
			return
		}
	}
}

func fenced(view *state.View) []string {
	fenced := collect.Filter(view.Members(), func(m *state.Member) bool { return m.Fenced != 0 })
	return collect.Map(fenced, func(m *state.Member) string { return m.ID })
}

func (s *Store) tell(ctx context.Context, ids []string) {
	slots := make(chan struct{}, maxTelling)
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, id := range ids {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		wg.Go(func() {
			defer func() { <-slots }()
			conn, err := s.dial(ctx, id, purposeCall)
			if err != nil {
				s.cfg.Logger.Debug("notified a fenced member", "member", id, "err", err)
				return
			}
			conn.Close() // the member has this incarnation's state, and is about to be readmitted
		})
	}
}
