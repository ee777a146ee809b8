package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/api"
)

// Ready tells the leader that this new member listens and may be added. It finds the leader through the members known
// here. It blocks until this member was added or ctx ends.
func (s *Store) Ready(ctx context.Context) error {
	return s.askUntilAnswered(ctx, "Ready", &struct{}{})
}

// askUntilAnswered calls a method of the leader, from which this member does not hear yet. It asks all known members
// in turn, again and again, so the call must do no harm when it is repeated. It blocks until the leader has answered
// or ctx ends.
func (s *Store) askUntilAnswered(ctx context.Context, method string, args any) error {
	last := errors.New("no member is known")
	for {
		next := s.peerIDs()
		for i := 0; i < len(next); i++ {
			var reply ReadyReply
			err := s.call(ctx, next[i], method, args, &reply)
			switch {
			case errors.Is(err, api.VersionTooOld):
				return api.AsError(err)
			case err != nil:
				last = err
			case reply.Err != nil:
				return reply.Err
			case reply.Refused == "":
				return nil
			default:
				last = errors.New(reply.Refused)
				next = slices.Concat(next[:i+1], named(reply.Leader, next[:i+1]), next[i+1:])
			}
		}
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return fmt.Errorf("no leader added this server: %w (%v)", ctx.Err(), last)
		case <-s.closed:
			return errStopped
		}
	}
}

// named returns the leader that a member has named, unless it was asked already.
func named(leader string, asked []string) []string {
	if leader == "" || slices.Contains(asked, leader) {
		return nil
	}
	return []string{leader}
}
