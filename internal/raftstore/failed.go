package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/internal/state"
)

// searchPause is the time between two searches of a failed store for the leader.
const searchPause = 250 * time.Millisecond

// Withdraw stops Raft in a store that has failed, so that the other members neither follow this one nor consider it healthy.
// Only ProposeAfterFailure, Local and Close are useful afterwards. It does not block.
func (s *Store) Withdraw() { s.stopRaft() }

// ProposeAfterFailure commits a command through the other members, after Withdraw. It asks all of them, because this member no
// longer learns which one leads. It blocks until the command is committed or ctx ends. This member never applies the command.
func (s *Store) ProposeAfterFailure(ctx context.Context, cmd state.Command) error {
	voters, others := 0, 0
	for _, server := range s.servers() {
		if server.Voter {
			voters++
		}
		if server.Voter && server.ID != s.cfg.ID {
			others++
		}
	}
	if others <= voters/2 {
		return errors.New("the other members have no quorum without this one")
	}
	cmd.Origin = s.cfg.ID
	for {
		reply, ok := s.offerToAll(ctx, cmd)
		switch {
		case ok && reply.Result.Err != nil:
			return reply.Result.Err
		case ok:
			return nil
		}
		select {
		case <-time.After(searchPause):
		case <-ctx.Done():
			return fmt.Errorf("no leader has answered: %w", ctx.Err())
		case <-s.closed:
			return errStopped
		}
	}
}

// offerToAll sends a command to all other members, and returns the reply of the one that has decided it.
func (s *Store) offerToAll(ctx context.Context, cmd state.Command) (decided ProposeReply, ok bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ids := s.peerIDs()
	replies := make(chan *ProposeReply, len(ids))
	for _, id := range ids {
		go func() {
			reply := new(ProposeReply)
			if err := s.sendProposal(ctx, id, &ProposeArgs{cmd}, reply); err != nil || reply.Commit.Index == 0 {
				reply = nil
			}
			replies <- reply
		}()
	}
	for range ids {
		if reply := <-replies; reply != nil {
			decided, ok = *reply, true
			cancel()
		}
	}
	return decided, ok
}
