package raftstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/rpc"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// Members call each other for more than what Raft does. For example, they send proposals to the leader, ask for the
// read index, tell of commits, and a joining member says that it listens. These calls run over net/rpc on connections
// of their own, so that they never wait behind a large append.

// callService is the service's name in net/rpc.
const callService = "Store"

// The arguments and replies below are exported because net/rpc requires it.

// ProposeArgs asks the leader to take a command.
type ProposeArgs struct{ Command state.Command }

// ProposeReply is what became of a command.
type ProposeReply struct {
	Result state.Result
	Commit CommitNotice
	// Refused, if not empty, says why this member did not take the command: it does not lead, or it lost leadership
	// before the outcome was known.
	Refused string
	// Maybe is set if the command was refused but may still be applied.
	Maybe bool
}

// A CommitNotice says that the entry at Index is committed, as the leader of Term knows. EntryTerm is that entry's
// term.
type CommitNotice struct {
	Leader           string
	Term             uint64
	Index, EntryTerm uint64
	// Silent says for how long each silent member has not answered the leader, by member ID; see silence.
	Silent map[string]time.Duration
	// RoundTrip is the leader's Store.RoundTrip. The reply to a proposal lacks it.
	RoundTrip time.Duration
	// DiskFull says that the leader's disk is full. Only the reply to a read has it.
	DiskFull bool
}

// ReadIndexReply gives the index that a local database must have applied before it answers a read.
type ReadIndexReply struct {
	Commit  CommitNotice
	Refused string
}

// TermReply gives a member's current term.
type TermReply struct{ Term uint64 }

// ReadyReply answers a member that asks the leader to take it in. The answer is final if Refused is empty.
type ReadyReply struct {
	Refused string // why this member cannot answer, for example because it does not lead: the caller asks again
	Leader  string // the leader's ID, if this member knows it
	Err     *api.Error
}

// PeerReply says where a member is and which certificate it has, by the state at Index.
type PeerReply struct {
	Found                bool
	Address, Fingerprint string
	Index                uint64
}

// calls answers other members. Its methods have the form that net/rpc asks for.
type calls struct {
	store *Store
	// from is the ID of the calling member, which its certificate has proved.
	from string
}

// Propose takes a command as the leader.
func (c *calls) Propose(args *ProposeArgs, reply *ProposeReply) error {
	if err := c.mayPropose(args.Command); err != nil {
		reply.Result.Err = err
		return nil
	}
	c.store.transport.demand(c.from)
	*reply = c.store.lead(c.store.ctx, args.Command)
	return nil
}

// mayPropose refuses a command that the caller may not propose. Members may change everything, a joining server may
// only become a member itself, and nobody else may change anything. Each call is checked, because the caller's row
// may have gone since the connection was opened.
func (c *calls) mayPropose(cmd state.Command) *api.Error {
	m, ok := c.store.fsm.state.View().Member(c.from)
	switch {
	case ok && m.Fenced != 0:
		return fencedBy(c.store.fsm.state.View())
	case ok && m.State == state.MemberActive:
		return nil
	case ok && cmd.Kind == state.KindMemberActivate:
		var body state.MemberActivate
		if err := json.Unmarshal(cmd.Body, &body); err == nil && body.ID == c.from {
			return nil
		}
	}
	if _, known := c.store.peer(c.from); known && !ok {
		return nil // it is a member that joined while this one was offline
	}
	return api.Errorf(api.NotAuthorized, "a server that is not a member may not change the cluster")
}

// known refuses a caller that is not a member any more.
func (c *calls) known() error {
	if _, ok := c.store.peer(c.from); !ok {
		return api.MemberRemoved
	}
	return nil
}

// ReadIndex returns the index that a local database must have applied before it answers a linearizable read.
func (c *calls) ReadIndex(_ *struct{}, reply *ReadIndexReply) error {
	if err := c.known(); err != nil {
		return err
	}
	c.store.transport.demand(c.from)
	notice, err := c.store.leaderReadIndex(c.store.ctx)
	if err != nil {
		reply.Refused = err.Error()
		return nil
	}
	reply.Commit = notice
	return nil
}

// Term returns this member's current term. If a majority of the voters, asked after a read began, is still in the
// leader's term, then no other member led when the read began.
func (c *calls) Term(_ *struct{}, reply *TermReply) error {
	if err := c.known(); err != nil {
		return err
	}
	reply.Term = c.store.raft.CurrentTerm()
	return nil
}

// Commit receives the leader's notice of a commit. The notice may arrive before the entry, which has to go to the
// disk here.
func (c *calls) Commit(notice *CommitNotice, _ *struct{}) error {
	if notice.Leader != c.from || c.known() != nil {
		return errors.New("commit notice names another member as its sender")
	}
	c.store.follow(c.store.ctx, *notice)
	return nil
}

// Ready adds the calling member, which is joining and listens by now, to Raft's configuration.
func (c *calls) Ready(_ *struct{}, reply *ReadyReply) error {
	if !c.store.IsLeader() {
		reply.Refused = errNotLeader.Error()
		reply.Leader = c.store.Leader()
		return nil
	}
	ctx, cancel := context.WithTimeout(c.store.ctx, c.store.cfg.Timing.Call)
	defer cancel()
	err := c.store.cfg.OnReady(ctx, c.from)
	switch {
	case err == nil:
	case errors.Is(err, api.JoinAborted), errors.Is(err, api.MemberNotFound), errors.Is(err, api.BadRequest):
		reply.Err = api.AsError(err)
	default: // the leader changed, or the change took too long: the joining member asks again
		reply.Refused = err.Error()
	}
	return nil
}

// Peer says where a member is and which certificate it has, to a member that does not know it.
func (c *calls) Peer(id *string, reply *PeerReply) error {
	if err := c.known(); err != nil {
		return err
	}
	reply.Index = c.store.fsm.applied.Load()
	if m, ok := c.store.fsm.state.View().Member(*id); ok {
		reply.Found, reply.Address, reply.Fingerprint = true, m.Address, m.Fingerprint
	}
	return nil
}

// clients are the open call connections to other members.
type clients struct {
	mu sync.Mutex
	m  map[string]*client
}

// A client is the shared call connection to one member. When it has to be opened, one goroutine does so for all
// callers that wait for it. That goroutine does not use their contexts: a caller may end its context as soon as it
// has enough answers, and must not break a connection that the next caller needs.
type client struct {
	mu      sync.Mutex
	rpc     *rpc.Client
	conn    *monitoredConn // the connection that rpc uses
	opening chan struct{}  // closed when the attempt in progress ends; nil if there is none
	failed  time.Time      // when the last attempt to connect failed, with err
	err     error
	// proposals counts the proposals that wait for their answer.
	proposals atomic.Int32
}

// redialPause is how long after a failed attempt callers get its error, without a new attempt.
const redialPause = 50 * time.Millisecond

// call calls a method of the member with that ID. It blocks until the answer, the end of ctx, the end of the store,
// or for at most Timing.Call; a proposal has proposalTimeout. After an error the call may have been carried out all the same,
// except after errUnreached.
func (s *Store) call(ctx context.Context, id, method string, args, reply any) error {
	timeout, isProposal := s.cfg.Timing.Call, method == "Propose"
	if isProposal {
		timeout = s.proposalTimeout()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cl := s.clients.get(id)
	c, err := cl.open(ctx, s, id)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreached, err)
	}
	if isProposal {
		cl.proposals.Add(1)
		defer cl.proposals.Add(-1)
	}
	call := c.Go(callService+"."+method, args, reply, make(chan *rpc.Call, 1))
	select {
	case <-call.Done:
		err = call.Error
	case <-ctx.Done():
		if isProposal {
			cl.withdraw(c)
		}
		return ctx.Err() // if the connection is dead, the next call finds that out
	case <-s.closed:
		return errStopped
	}
	if err != nil && !errors.As(err, new(rpc.ServerError)) {
		cl.drop(c)
	}
	return err
}

// callDedicated is like call, but uses a connection of its own. It is for args of many bytes: on the shared connection,
// small calls would wait behind them, and take the connection for dead.
func (s *Store) callDedicated(ctx context.Context, id, method string, args, reply any, bytes int) error {
	ctx, cancel := context.WithTimeout(ctx, s.proposalTimeout()+transferTime(bytes))
	defer cancel()
	conn, err := s.dial(ctx, id, purposeCall)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreached, err)
	}
	discardAtClose(conn)
	c := rpc.NewClient(&boundedConn{s.track(conn, id), s.cfg.Timing.Call})
	defer c.Close()
	// Client.Go would block until everything is written, so the call runs in a goroutine.
	done := make(chan error, 1)
	go func() { done <- c.Call(callService+"."+method, args, reply) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-s.closed:
		return errStopped
	}
}

// proposalTimeout limits one attempt to bring a command to the leader. Its call takes one round trip, and the leader up to two
// each for an earlier entry and for this one. A retry would queue behind the abandoned attempt, and time out as well.
func (s *Store) proposalTimeout() time.Duration {
	return Timeout{Least: s.cfg.Timing.Call, RoundTrips: 8}.At(s.RoundTrip())
}

// seemsDead reports whether the connection has been silent for longer than its calls may take. The caller holds the lock.
func (cl *client) seemsDead(s *Store) bool {
	if cl.proposals.Load() > 0 {
		return cl.conn.silentFor() >= s.proposalTimeout()
	}
	return cl.conn.silentFor() >= s.cfg.Timing.Call
}

// errDropped means that the connection failed while the caller waited for it.
var errDropped = errors.New("the connection failed")

// errUnreached means that the call never left this member.
var errUnreached = errors.New("member not reached")

func (c *clients) get(id string) *client {
	c.mu.Lock()
	defer c.mu.Unlock()
	return collect.Entry(&c.m, id)
}

// open returns the connection. It blocks until there is one, the attempt failed, or ctx ends.
func (cl *client) open(ctx context.Context, s *Store, id string) (*rpc.Client, error) {
	cl.mu.Lock()
	if cl.rpc != nil && cl.seemsDead(s) {
		cl.rpc.Close()
		cl.rpc, cl.err = nil, nil
	}
	if cl.rpc == nil && cl.opening == nil {
		if cl.err != nil && time.Since(cl.failed) < redialPause {
			defer cl.mu.Unlock()
			return nil, cl.err
		}
		cl.opening = make(chan struct{})
		if !s.spawn(func() { cl.dial(s, id) }) {
			close(cl.opening)
			cl.opening, cl.err = nil, errStopped
			cl.mu.Unlock()
			return nil, errStopped
		}
	}
	c, opening := cl.rpc, cl.opening
	cl.mu.Unlock()
	if c != nil {
		return c, nil
	}
	select {
	case <-opening:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.closed:
		return nil, errStopped
	}
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.rpc == nil {
		return nil, cl.err
	}
	return cl.rpc, nil
}

func (cl *client) dial(s *Store, id string) {
	conn, err := s.dial(s.ctx, id, purposeCall)
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if err == nil {
		discardAtClose(conn)
		cl.conn = &monitoredConn{Conn: &boundedConn{s.track(conn, id), s.cfg.Timing.Call}}
		cl.rpc = rpc.NewClient(cl.conn)
	} else {
		cl.failed = time.Now()
	}
	cl.err = err
	close(cl.opening)
	cl.opening = nil
}

// withdraw closes a connection whose socket may still hold an abandoned proposal. TCP would deliver that when the link works
// again, possibly after a later change of the same client, which it would overwrite.
func (cl *client) withdraw(c *rpc.Client) {
	cl.mu.Lock()
	holds := cl.rpc == c && unsent(cl.conn) > 0
	cl.mu.Unlock()
	if holds {
		cl.drop(c)
	}
}

// drop forgets a connection that failed, so that the next call creates a new one.
func (cl *client) drop(c *rpc.Client) {
	cl.mu.Lock()
	if cl.rpc == c {
		cl.rpc, cl.err = nil, errDropped
	}
	cl.mu.Unlock()
	c.Close()
}

func (c *clients) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cl := range c.m {
		cl.mu.Lock()
		if cl.rpc != nil {
			cl.rpc.Close()
			cl.rpc, cl.err = nil, errStopped // a caller that still waits in open needs an error
		}
		cl.mu.Unlock()
	}
}
