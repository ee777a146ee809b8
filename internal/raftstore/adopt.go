package raftstore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// A recovery fences the members that it goes on without: they are not part of the recovered cluster. A fenced member
// that had no vote may follow that cluster without joining anew, if it has nothing that the recovered copy lacks. It
// drops its own log, because that log may hold other entries under the same indexes and terms. It gets the present
// state from a member of the recovered cluster, begins again with it, and asks to be readmitted.

// adoptIdleTimeout is how long the transfer of the state may make no progress. There is no limit for the whole transfer,
// which depends on the link.
const adoptIdleTimeout = 10 * time.Second

// adoptRequest names the last entry that the calling member has applied, in the log of its own ancestry.
type adoptRequest struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// adoptReply is sent before the state. If it has an error, no state follows.
type adoptReply struct {
	Error *api.Error `json:"error,omitempty"`
}

// Position returns the last entry that the local database has applied, in the form that a request for readmission needs.
func (s *Store) Position() state.MemberReadmit {
	view, own := s.fsm.state.View(), s.ancestry()
	return state.MemberReadmit{ID: s.cfg.ID, Incarnation: own.Incarnation, Recovery: own.Recovery, Index: view.Index(), Term: view.Term()}
}

// FetchState gets the present state of the recovered cluster from one of the other members. It fails with
// api.MemberFenced if this member had a vote, or if a member of the recovered cluster says that this one cannot
// follow it and no other member gives the state. After any other error the caller may try again.
func (s *Store) FetchState(ctx context.Context) (*state.View, error) {
	if s.votes() {
		why := "This member was fenced by a recovery"
		if reason := s.fenceReason.Load(); reason != nil {
			why = reason.Message
		}
		return nil, api.Errorf(api.MemberFenced,
			"%s; as a voter it may hold changes that the recovered cluster lost, so it cannot rejoin automatically", why)
	}
	var final, all error
	for _, id := range s.peerIDs() {
		view, err := s.fetchFrom(ctx, id)
		switch {
		case err == nil:
			return view, nil
		case errors.Is(err, api.MemberFenced):
			final = err
		}
		all = errors.Join(all, err)
	}
	if final != nil {
		return nil, final
	}
	return nil, fmt.Errorf("no member provided the recovered cluster's state: %w", all)
}

// votes reports whether this member has a vote in the latest configuration in its log.
func (s *Store) votes() bool {
	for _, srv := range s.servers() {
		if srv.ID == s.cfg.ID {
			return srv.Voter
		}
	}
	return false
}

func (s *Store) fetchFrom(ctx context.Context, id string) (*state.View, error) {
	peer, ok := s.peer(id)
	if !ok {
		return nil, api.Errorf(api.MemberNotFound, "no member has the ID %s", id)
	}
	conn, err := s.dialPeer(ctx, peer, purposeAdopt, s.openInTurn)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	conn = &boundedConn{conn, adoptIdleTimeout}
	at := s.Position()
	if err := writeMessage(conn, adoptRequest{Index: at.Index, Term: at.Term}); err != nil {
		return nil, err
	}
	r := bufio.NewReaderSize(boundedReader{conn, adoptIdleTimeout}, maxHello)
	var reply adoptReply
	if err := readMessage(r, &reply); err != nil {
		return nil, err
	}
	if reply.Error != nil {
		return nil, reply.Error
	}
	fresh := state.New()
	if err := fresh.Restore(r); err != nil {
		return nil, fmt.Errorf("state received from member %s: %w", id, err)
	}
	if got := AncestryOf(fresh.View()); s.ancestry().relationOf(got) != ancestryNewer {
		return nil, fmt.Errorf("member %s sent the state of %s", id, got)
	}
	return fresh.View(), nil
}

// serveAdoption sends the present state to a member of an earlier ancestry, or the reason why it does not.
func (s *Store) serveAdoption(conn net.Conn, st *stream, h hello) {
	if err := conn.SetReadDeadline(time.Now().Add(adoptIdleTimeout)); err != nil {
		return
	}
	conn = &boundedConn{conn, adoptIdleTimeout}
	var req adoptRequest
	if err := readMessage(st.r, &req); err != nil {
		return
	}
	view, err := s.presentFor(h, req)
	if err != nil {
		if err := writeMessage(conn, adoptReply{Error: api.AsError(err)}); err != nil {
			s.cfg.Logger.Debug("cannot deliver rejection", "member", h.From, "err", err)
		}
		return
	}
	if err := writeMessage(conn, adoptReply{}); err != nil {
		return
	}
	if err := view.Persist(conn); err != nil {
		s.cfg.Logger.Warn("cannot send the recovered state to a rejoining member", "member", h.From, "err", err)
	}
}

func (s *Store) presentFor(h hello, req adoptRequest) (*state.View, error) {
	if s.ancestry().relationOf(h.Ancestry) != ancestryOlder {
		return nil, api.Errorf(api.Conflict, "this member knows of no recovery after %s", h.Ancestry)
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.Call)
	defer cancel()
	view, err := s.Read(ctx)
	if s.excluded() != nil {
		// This member is excluded itself. The reason for that does not apply to the member that asks.
		return nil, api.Errorf(api.Unavailable, "this member is itself removed or fenced")
	}
	if err != nil {
		return nil, err
	}
	ask := state.MemberReadmit{ID: h.From, Incarnation: h.Incarnation, Recovery: h.Recovery, Index: req.Index, Term: req.Term}
	if err := view.Readmissible(ask); err != nil {
		return nil, err
	}
	return view.View, nil
}

// Readmit asks the leader to readmit this member, which has taken over the state of the recovered cluster. It blocks
// until that is done or ctx ends. A refusal is final.
func (s *Store) Readmit(ctx context.Context, at state.MemberReadmit) error {
	return s.askUntilAnswered(ctx, "Readmit", &at)
}

// Readmit takes back a member that a recovery had fenced.
func (c *calls) Readmit(args *state.MemberReadmit, reply *ReadyReply) error {
	if args.ID != c.from {
		return errors.New("a member can only request its own readmission")
	}
	cmd, err := state.NewCommand(state.KindMemberReadmit, uuid.NewString(), c.store.cfg.Now().UTC(), nil, *args)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.store.ctx, c.store.cfg.Timing.Call)
	defer cancel()
	got := c.store.lead(ctx, cmd)
	reply.Refused, reply.Err = got.Refused, got.Result.Err
	if got.Refused != "" {
		reply.Leader = c.store.Leader()
	}
	return nil
}
