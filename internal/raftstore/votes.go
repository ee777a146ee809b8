package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"incusd/internal/state"
)

// Servers returns Raft's latest configuration as this member knows it.
func (s *Store) Servers() []state.Server { return s.servers() }

func (s *Store) servers() []state.Server {
	future := s.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil
	}
	return serversOf(future.Configuration())
}

// AddNonvoter adds a member to Raft's configuration. Only the leader can.
func (s *Store) AddNonvoter(ctx context.Context, id string) error {
	return s.changeServers(ctx, "add", func() raft.IndexFuture {
		return s.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), 0, s.cfg.Timing.Call)
	})
}

// Promote gives a member a vote. Only the leader can.
func (s *Store) Promote(ctx context.Context, id string) error {
	if err := s.cfg.reach(PointPromote); err != nil {
		return err
	}
	if err := s.confirmVotes(ctx, id, true); err != nil {
		return err
	}
	promote := func() raft.IndexFuture {
		return s.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, s.cfg.Timing.Call)
	}
	if err := s.changeServers(ctx, "promote", promote); err != nil {
		return err
	}
	return s.cfg.reach(PointPromoted)
}

// Demote takes a member's vote away. Only the leader can do that, and not to itself: Raft would allow it, and this
// member would stop leading.
func (s *Store) Demote(ctx context.Context, id string) error {
	if id == s.cfg.ID {
		return errors.New("a leader cannot take its own vote away")
	}
	if err := s.cfg.reach(PointDemote); err != nil {
		return err
	}
	if err := s.confirmVotes(ctx, id, false); err != nil {
		return err
	}
	demote := func() raft.IndexFuture { return s.raft.DemoteVoter(raft.ServerID(id), 0, s.cfg.Timing.Call) }
	if err := s.changeServers(ctx, "demote", demote); err != nil {
		return err
	}
	return s.cfg.reach(PointDemoted)
}

// Remove takes a member out of Raft's configuration. Only the leader can do that, and not to itself.
func (s *Store) Remove(ctx context.Context, id string) error {
	if id == s.cfg.ID {
		return errors.New("a leader cannot remove itself")
	}
	if err := s.confirmVotes(ctx, id, false); err != nil {
		return err
	}
	remove := func() raft.IndexFuture { return s.raft.RemoveServer(raft.ServerID(id), 0, s.cfg.Timing.Call) }
	return s.changeServers(ctx, "remove", remove)
}

// confirmVotes blocks until a majority of the future voters has answered, after it was asked now. votes says whether
// id is one of them. Raft uses a new configuration as soon as the change has begun. Without that majority the leader
// could not commit the change, and the members that do not have it could not elect another leader.
func (s *Store) confirmVotes(ctx context.Context, id string, votes bool) error {
	voters := slices.DeleteFunc(s.voters(), func(v string) bool { return v == id })
	if votes {
		voters = append(voters, id)
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Call/2)
	defer cancel()
	if err := s.confirmTermBy(ctx, s.raft.CurrentTerm(), voters); err != nil {
		return fmt.Errorf("change the voters: %w", err)
	}
	return nil
}

// changeServers begins a change of the configuration, and waits until it is committed. The time limit that Raft gets covers
// only the wait in its queue.
func (s *Store) changeServers(ctx context.Context, act string, begin func() raft.IndexFuture) error {
	unlock, err := s.locks.LockContext(ctx, lockConfiguration)
	if err == nil {
		defer unlock()
		err = s.await(ctx, begin())
	}
	if err != nil {
		return fmt.Errorf("%s a member in Raft's configuration: %w", act, err)
	}
	s.notifyPeers()
	return nil
}

// voters returns the IDs of the members that vote by Raft's latest configuration.
func (s *Store) voters() []string { return s.guard().Voters() }
