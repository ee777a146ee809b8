package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
)

// A handover follows section 3.10 of the Raft dissertation: the leader stops appending, waits until the successor has its whole
// log, and tells it to campaign at once. It replaces the library's LeadershipTransfer; see package raftguard.

// These are the keys of Store.locks. A handover holds both, in this order.
const (
	// lockConfiguration is held during a change of Raft's configuration.
	lockConfiguration = "configuration"
	// lockAppend is held from the append of an entry with commands until its outcome is known.
	lockAppend = "append"
)

// matchInterval is how often a handover checks whether the successor has the log.
const matchInterval = time.Millisecond

// TransferLeadership hands leadership to the first of the given voters that takes it, and returns that one's ID once this
// member has seen it lead. It blocks until then, until all have failed, or until ctx ends. Changes wait meanwhile, but not
// for a voter that lags.
func (s *Store) TransferLeadership(ctx context.Context, to ...string) (leader string, err error) {
	term := s.raft.CurrentTerm()
	unlock, err := s.locks.LockContext(ctx, lockConfiguration)
	if err != nil {
		return "", err
	}
	defer unlock()
	voters := s.voters()
	if len(to) == 0 || slices.ContainsFunc(to, func(id string) bool { return id == s.cfg.ID || !slices.Contains(voters, id) }) {
		return "", api.Errorf(api.BadRequest, "leadership can only be transferred to another voter")
	}
	if err := s.cfg.reach(PointTransfer); err != nil {
		return "", err
	}
	if !s.leads(term) {
		return "", errNotLeader
	}
	for _, id := range to {
		err = s.yieldTo(ctx, term, id)
		if !s.leads(term) { // an earlier request to campaign may have arrived late
			return s.awaitSuccessor(ctx, to)
		}
		if ctx.Err() != nil {
			break
		}
		s.cfg.Logger.Warn("cannot transfer leadership to a member", "member", s.NameOf(id), "err", err)
	}
	return "", err
}

// yieldTo makes one attempt to end term in favor of the voter id, and returns why the attempt has ended.
func (s *Store) yieldTo(ctx context.Context, term uint64, id string) error {
	timeout := 2 * s.timing().Election // of each step
	if err := s.confirmAnswer(ctx, term, id, timeout); err != nil {
		return err
	}
	if _, match := s.transport.lastAnswer(id); match < s.raft.LastIndex() {
		// Raft repeats a failed append with the next entry, or else up to a second later. This entry has no effect.
		s.spawn(func() { _ = s.declare(ctx, term) })
	}
	if err := s.awaitMatch(ctx, term, id, timeout); err != nil {
		return err
	}
	pause, cancel := context.WithTimeout(ctx, s.cfg.Timing.Call)
	defer cancel()
	resume, err := s.locks.LockContext(pause, lockAppend)
	if err != nil {
		return errors.New("an earlier change is not committed yet")
	}
	defer resume()
	if err := s.awaitMatch(ctx, term, id, timeout); err != nil {
		return err
	}
	return s.startCampaign(ctx, term, id, timeout)
}

// confirmAnswer blocks until a member has answered, after it was asked now. Changes then do not wait for a dead member.
func (s *Store) confirmAnswer(ctx context.Context, term uint64, id string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if s.askTerms(ctx, []string{id}, term, 1) != nil {
		return fmt.Errorf("member %q is not responding", s.NameOf(id))
	}
	return nil
}

// awaitMatch blocks until a member has written all entries that this leader has at the time of the call.
func (s *Store) awaitMatch(ctx context.Context, term uint64, id string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	last := s.raft.LastIndex()
	for s.leads(term) {
		if _, match := s.transport.lastAnswer(id); match >= last {
			return nil
		}
		if !wait.Sleep(ctx, matchInterval) {
			return fmt.Errorf("member %q has not written the latest changes in time", s.NameOf(id))
		}
	}
	return errNotLeader
}

// startCampaign tells a member to campaign, and blocks until its request for votes has ended this member's term.
func (s *Store) startCampaign(ctx context.Context, term uint64, id string, timeout time.Duration) error {
	ended := s.leadershipEnd(term)
	refused := make(chan error, 1)
	s.spawn(func() {
		request := &raft.TimeoutNowRequest{RPCHeader: rpcHeader(s.cfg.ID)}
		if err := s.transport.TimeoutNow(raft.ServerID(id), raft.ServerAddress(id), request, &raft.TimeoutNowResponse{}); err != nil {
			refused <- err
		}
	})
	select {
	case <-ended:
		return errNotLeader
	case err := <-refused:
		return fmt.Errorf("tell member %q to campaign: %w", s.NameOf(id), err)
	case <-time.After(timeout):
		return fmt.Errorf("member %q has not started an election in time", s.NameOf(id))
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitSuccessor blocks until another member leads. It fails if that is none of wanted.
func (s *Store) awaitSuccessor(ctx context.Context, wanted []string) (string, error) {
	for {
		changed := s.leaderChanged()
		switch leader := s.Leader(); {
		case slices.Contains(wanted, leader):
			return leader, nil
		case leader != "" && (leader != s.cfg.ID || s.IsLeader()):
			return "", fmt.Errorf("member %q won the election instead", s.NameOf(leader))
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", ctx.Err()
		case <-s.closed:
			return "", errStopped
		}
	}
}

// Handover gives leadership to another voter that is up to date, if this member leads and there is one. A planned
// stop then costs the cluster some milliseconds only. Handover blocks until that is done or ctx ends.
func (s *Store) Handover(ctx context.Context) error {
	successors := collect.Filter(s.voters(), func(id string) bool { return id != s.cfg.ID && s.CaughtUp(id) })
	if !s.IsLeader() || len(successors) == 0 {
		return nil
	}
	_, err := s.TransferLeadership(ctx, successors...)
	return err
}
