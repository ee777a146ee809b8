package raftstore

import (
	"cmp"
	"context"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// TransferArgs asks the leader to hand leadership to the member To. If To is "", the leader chooses.
type TransferArgs struct{ To string }

// TransferReply says who leads now.
type TransferReply struct {
	Leader  string
	Refused string // why this member cannot do it, for example because it does not lead: the caller asks again
	Err     *api.Error
}

// Transfer makes this member, which leads, hand leadership to another one.
func (c *calls) Transfer(args *TransferArgs, reply *TransferReply) error {
	if m, ok := c.store.fsm.state.View().Member(c.from); !ok || m.State != state.MemberActive {
		reply.Err = api.Errorf(api.NotAuthorized, "a server that is not a member may not transfer leadership")
		return nil
	}
	ctx, cancel := context.WithTimeout(c.store.ctx, c.store.cfg.Timing.Call)
	defer cancel()
	*reply = c.store.transferIfLeader(ctx, args.To)
	return nil
}

// transferIfLeader hands leadership to another member, if this one leads.
func (s *Store) transferIfLeader(ctx context.Context, to string) TransferReply {
	if !s.IsLeader() || s.cfg.OnTransfer == nil {
		return TransferReply{Refused: errNotLeader.Error()}
	}
	leader, err := s.cfg.OnTransfer(ctx, to)
	var refusal *api.Error
	switch {
	case err == nil:
		return TransferReply{Leader: leader}
	case errors.As(err, &refusal):
		return TransferReply{Err: refusal}
	}
	return TransferReply{Refused: err.Error()}
}

// MoveLeadership makes the leader hand leadership to the member to, or to a member of the leader's choice if to is
// empty. It may be called on any member. It returns the ID of the new leader, once this member sees it lead, too. It
// fails with the leader's refusal, which says what speaks against the member, and with api.NoQuorum if there is no
// leader. It blocks until done or ctx ends.
func (s *Store) MoveLeadership(ctx context.Context, to string) (leader string, err error) {
	start, first := time.Now(), ""
	for {
		changed := s.leaderChanged()
		leader := s.Leader()
		first = cmp.Or(first, leader)
		if to == "" && leader != "" && leader != first {
			return leader, nil // it was handed on, and only the answer was lost
		}
		reply := s.askLeader(ctx, leader, to)
		switch {
		case reply.Err != nil:
			return "", reply.Err
		case reply.Refused == "":
			return reply.Leader, s.awaitLeader(ctx, reply.Leader)
		case s.givenUp(start):
			return "", s.noQuorum(reply.Refused)
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
			return "", api.Errorf(api.OutcomeUnknown, "Outcome unknown: leadership may have been transferred (%s)", reply.Refused).
				WithHint("check the current leader: incus cluster list")
		case <-s.closed:
			return "", errStopped
		}
	}
}

func (s *Store) askLeader(ctx context.Context, leader, to string) TransferReply {
	switch leader {
	case "":
		return TransferReply{Refused: "no leader is known"}
	case s.cfg.ID:
		return s.transferIfLeader(ctx, to)
	}
	var reply TransferReply
	if err := s.call(ctx, leader, "Transfer", &TransferArgs{To: to}, &reply); err != nil {
		return TransferReply{Refused: err.Error()}
	}
	return reply
}

// awaitLeader waits until this member, too, sees that leader leads. What this member shows afterwards then agrees
// with the answer.
func (s *Store) awaitLeader(ctx context.Context, leader string) error {
	for {
		changed := s.leaderChanged()
		if s.Leader() == leader {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return api.Errorf(api.OutcomeUnknown,
				"Outcome unknown: leadership was transferred, but this member has not seen the new leader yet").
				WithHint("check the current leader: incus cluster list")
		case <-s.closed:
			return errStopped
		}
	}
}
