package raftstore

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

// transport is Raft's network transport with these additions:
//   - It knows when each peer last answered.
//   - When a peer does not answer, it holds replication to that peer until it does. Raft's own back-off would sleep
//     for up to ten seconds after the peer's return.
//   - It sends fewer heartbeats, especially to peers without a vote; see pace.
//   - It sends entries to spare members in batches; see batches.go.
//   - It passes heartbeats to Raft's main goroutine, and answers none while the disk hangs; see receiveHeartbeat.
//   - It extends the leader's lease to the election timeout; see vouchesFor.
//   - It finds entries of a second leader in the same term; see checkEntries.
//   - It tells this member's Raft of a commit without waiting for the next round of replication; see inject.
//   - It withholds the messages of a leader that has given up; see watchdog.
//   - It calls the guards against the faults of hashicorp/raft; see package raftguard.
type transport struct {
	raftguard.NoFastPath
	store   *Store
	streams *streamLayer
	consume chan raft.RPC
	// heartbeats holds a heartbeat that is already acknowledged, until Raft is free to process it.
	heartbeats chan raft.RPC
	announced  atomic.Pointer[announcement]

	mu    sync.Mutex
	peers map[string]*peerContact
	// termBegan is when this member last became the leader.
	termBegan time.Time
	// answered receives a value when a peer answers again after a silence.
	answered chan struct{}
}

// peerContact is what the transport has seen of one peer.
type peerContact struct {
	last      time.Time     // of the last answer; zero if there was none
	match     uint64        // the highest index known to be in its log
	back      chan struct{} // closed at the next answer; nil if nothing waits for it
	gone      bool          // not in Raft's configuration any more
	nonVoter  bool          // it has a longer heartbeat timeout; see raftTimeout
	sent      time.Time     // when the last heartbeat was sent
	transfer  time.Time     // when the call with entries or a snapshot that is in flight began; zero if there is none
	roundTrip time.Duration // of the last heartbeat; 0 if that has failed
	// heartbeats is nil while sendHeartbeat uses it.
	heartbeats *pendingHeartbeats
	// answers has the times that the peer took to answer heartbeats in this term; nil before its first answer.
	answers *recentTimes
	batch   batching
}

func newTransport(s *Store) *transport {
	t := &transport{
		store:      s,
		streams:    &streamLayer{store: s, incoming: make(chan net.Conn), closed: make(chan struct{})},
		consume:    make(chan raft.RPC),
		heartbeats: make(chan raft.RPC, 1),
		peers:      make(map[string]*peerContact),
		answered:   make(chan struct{}, 1),
	}
	t.Receive = t.receiveHeartbeat
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          t.streams,
		MaxPool:         3,
		MaxRPCsInFlight: raftguard.MaxRPCsInFlight, // also, AppendEntries sees every answer
		Timeout:         s.cfg.Timing.Call,
		Logger:          newRaftLog(s.cfg.Logger),
	})
	return t
}

// pump moves calls from the network to Raft. inject adds others to them.
func (t *transport) pump() {
	in := t.NetworkTransport.Consumer()
	for {
		select {
		case rpc := <-in:
			if t.admit(&rpc) {
				t.deliver(rpc)
			}
		case rpc := <-t.heartbeats:
			t.deliver(rpc)
		case <-t.store.closed:
			return
		}
	}
}

// admit prepares a call for Raft. If Raft must not get the call, admit answers it and returns false.
func (t *transport) admit(rpc *raft.RPC) bool {
	s := t.store
	var refusal error
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		refusal = s.admitAppend(req)
	case *raft.InstallSnapshotRequest:
		return s.admitSnapshot(rpc, req)
	case *raft.TimeoutNowRequest:
		refusal = cmp.Or(s.guard().AdmitTimeoutNow(req), s.watchdog.mayCampaign())
	case *raft.RequestPreVoteRequest:
		s.guard().AdmitCandidate(&req.RPCHeader)
	case *raft.RequestVoteRequest:
		s.guard().AdmitCandidate(&req.RPCHeader)
	}
	if refusal != nil {
		rpc.Respond(nil, refusal)
	}
	return refusal == nil
}

func (s *Store) admitAppend(req *raft.AppendEntriesRequest) error {
	if err := s.checkEntries(req); err != nil {
		return err
	}
	s.guard().SkipSnapshotted(req)
	return s.admitEntries(req.Entries)
}

// deliver blocks until Raft's main goroutine has received rpc, or the store is closed.
func (t *transport) deliver(rpc raft.RPC) {
	select {
	case t.consume <- rpc:
	case <-t.store.closed:
	}
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.consume }

// errSilent is the error of a member that sends and answers nothing because its disk hangs or has failed. Its silence
// makes the others elect a leader that can write, and give the vote to a member that can use it.
var errSilent = errors.New("not responding: disk I/O on this member is stalled")

// AppendEntries implements raft.Transport. A success renews the leader's lease, so it needs a sign of life from the peer.
func (t *transport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if t.store.log.stalled(t.store.cfg.Timing.DiskStall) || t.store.failed.Load() != nil {
		return errSilent
	}
	if !t.store.opened.Load() {
		return errStopped // Raft runs before NewRaft has returned it to the store, and sends again
	}
	if err := t.maySend(args.Term); err != nil {
		return err
	}
	if err := t.store.guard().WithholdDemotion(string(id), args, t.store.awaitCommit); err != nil {
		return err
	}
	raftguard.LimitRequest(args, t.store.ahead.safe())
	if isHeartbeat(args) {
		t.pace(string(id), args.Term)
		return t.sendHeartbeat(string(id), args, resp)
	}
	if n := len(args.Entries); n > 0 && args.Entries[n-1].Index+maxBatchLag > t.store.raft.LastIndex() {
		t.beginBatch(string(id))
	}
	if err := t.exchange(string(id), args, resp); err != nil {
		t.awaitAnswer(string(id), args.Term)
		return err
	}
	if resp.Success {
		t.awaitBatch(string(id)) // Raft builds the next request when this call returns
	}
	return nil
}

// awaitCommit reports whether the entry at index is applied here within an election timeout.
func (s *Store) awaitCommit(index uint64) bool {
	ctx, cancel := context.WithTimeout(s.ctx, s.timing().Election)
	defer cancel()
	return s.fsm.wait(ctx, index) == nil
}

// exchange sends a request, and records its answer.
func (t *transport) exchange(id string, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	began := time.Now()
	ended := t.beginTransfer(id, len(args.Entries) > 0)
	err := t.NetworkTransport.AppendEntries(raft.ServerID(id), raft.ServerAddress(id), t.withEntryBefore(id, args), resp)
	ended()
	if err != nil {
		if isHeartbeat(args) {
			t.hastenRetry(id)
		}
		return err
	}
	t.heard(id, args, resp)
	if isHeartbeat(args) {
		t.timed(id, time.Now(), time.Since(began))
	}
	return nil
}

// maySend fails unless this member still leads in term, and has not given up.
func (t *transport) maySend(term uint64) error {
	if err := t.store.guard().MaySend(term); err != nil {
		return err
	}
	if t.store.watchdog.abdicated.Load() == term {
		return errAbdicated
	}
	return nil
}

// withEntryBefore adds the entry before the new ones to the first message that a peer accepts in this term. Raft
// compares only that entry's index and term, and another leader of the same term may have created a different entry. The
// peer compares the entry and removes it from the message; see checkEntries.
func (t *transport) withEntryBefore(id string, args *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	t.mu.Lock()
	matched := t.contact(id).match > 0
	t.mu.Unlock()
	var before raft.Log
	if matched || args.PrevLogEntry == 0 || t.store.ahead.GetLog(args.PrevLogEntry, &before) != nil {
		return args
	}
	more := *args
	more.Entries = append([]*raft.Log{&before}, args.Entries...)
	return &more
}

// InstallSnapshot implements raft.Transport. Like a failed append, a failed snapshot is
// tried again when the peer answers, not when Raft's back-off ends.
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.maySend(args.Term); err != nil {
		return err
	}
	ended := t.beginTransfer(string(id), true)
	err := t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	ended()
	if err != nil {
		t.awaitAnswer(string(id), args.Term)
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	if err := t.store.watchdog.mayCampaign(); err != nil {
		return err
	}
	return t.NetworkTransport.RequestPreVote(id, target, args, resp)
}

// beginTransfer records that a call to a peer is in flight until ended is called, if the call has entries or a snapshot.
func (t *transport) beginTransfer(id string, hasData bool) (ended func()) {
	if !hasData {
		return func() {}
	}
	set := func(began time.Time) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.contact(id).transfer = began
	}
	set(time.Now())
	return func() { set(time.Time{}) }
}

// replication returns the sum of the indexes that the given peers have reached, and whether one of them is receiving a
// long message. A call that has outlasted its timeouts is still moving data; see progressConn.
func (t *transport) replication(ids []string) (matched uint64, transferring bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		c := t.contact(id)
		matched += c.match
		if !c.transfer.IsZero() && time.Since(c.transfer) > 2*t.store.cfg.Timing.Call {
			transferring = true
		}
	}
	return matched, transferring
}

// timed records how long a peer took to answer a heartbeat.
func (t *transport) timed(id string, at time.Time, took time.Duration) {
	t.mu.Lock()
	c := t.contact(id)
	if c.answers == nil {
		c.answers = &recentTimes{}
	}
	answers := c.answers
	c.roundTrip = took
	t.mu.Unlock()
	answers.add(at, took)
	t.store.roundTrips.add(id, "heartbeat", took)
}

// answerTimes returns how long each peer took to answer lately, by ID.
func (t *transport) answerTimes(now time.Time) map[string]Times {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[string]Times, len(t.peers))
	for id, c := range t.peers {
		if c.answers != nil && !c.gone {
			out[id] = c.answers.summary(now, answerAge)
		}
	}
	return out
}

// beginTerm is called when this member begins to lead. Entries that matched in an earlier term may be gone.
func (t *transport) beginTerm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.termBegan = time.Now()
	for _, c := range t.peers {
		c.match, c.answers = 0, nil
	}
}

func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// heard records that a peer has answered.
func (t *transport) heard(id string, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	t.mu.Lock()
	c := t.contact(id)
	wasSilent := time.Since(c.last) > t.store.cfg.Timing.Election*2
	c.last = time.Now()
	if resp.Success && !isHeartbeat(args) && t.store.leads(args.Term) {
		c.match = max(c.match, args.PrevLogEntry+uint64(len(args.Entries)))
	}
	if c.back != nil {
		close(c.back)
		c.back = nil
	}
	t.mu.Unlock()
	if wasSilent {
		wait.Notify(t.answered)
	}
}

func (t *transport) contact(id string) *peerContact {
	return collect.Entry(&t.peers, id)
}

// awaitAnswer holds back the result of a failed replication call until the peer answers a heartbeat, until the peer
// is removed, or until this member stops leading in that term.
func (t *transport) awaitAnswer(id string, term uint64) {
	t.mu.Lock()
	c := t.contact(id)
	if c.gone || time.Since(c.last) < t.store.cfg.Timing.Election {
		t.mu.Unlock()
		return // the peer answers, so this failure had another cause
	}
	if c.back == nil {
		c.back = make(chan struct{})
	}
	back := c.back
	t.mu.Unlock()
	select {
	case <-back:
	case <-t.store.leadershipEnd(term):
	case <-t.store.closed:
	}
}

// setServers takes over Raft's configuration. Calls that wait for a removed peer go on.
func (t *transport) setServers(servers []state.Server) {
	present := make(map[string]bool, len(servers))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range servers {
		present[s.ID] = true
		t.contact(s.ID).nonVoter = !s.Voter
	}
	for id, c := range t.peers {
		c.gone = !present[id]
		if c.gone && c.back != nil {
			close(c.back)
			c.back = nil
		}
	}
}

// lastAnswer returns when a peer last answered, and the highest index known to be in its log. Both are zero if it
// never answered.
func (t *transport) lastAnswer(id string) (at time.Time, match uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, ok := t.peers[id]
	if !ok {
		return time.Time{}, 0
	}
	return c.last, c.match
}

// inject tells this member's own Raft that the leader has committed the log up to n.Index. It makes the message that
// the leader would send with its next round: without entries, but with the index and term of the entry before them.
// So Raft checks that its log matches up to there. Without that check, Raft could commit entries that differ from the
// leader's.
func (t *transport) inject(ctx context.Context, n CommitNotice) error {
	resp := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{RespChan: resp, Command: &raft.AppendEntriesRequest{
		RPCHeader:         rpcHeader(n.Leader),
		Term:              n.Term,
		PrevLogEntry:      n.Index,
		PrevLogTerm:       n.EntryTerm,
		LeaderCommitIndex: n.Index,
	}}
	select {
	case t.consume <- rpc:
	case <-t.store.closed:
		return errStopped
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-resp:
		return nil
	case <-t.store.closed:
		return errStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// streamLayer gives Raft its connections. Addresses within Raft are member IDs.
type streamLayer struct {
	store    *Store
	incoming chan net.Conn
	closed   chan struct{} // by Raft's transport, once
}

var errNoAccept = errors.New("raftstore: closed")

func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.incoming:
		return c, nil
	case <-l.store.closed:
		<-l.closed // before that, Raft would log the end as an error
		return nil, errNoAccept
	}
}

func (l *streamLayer) Close() error   { close(l.closed); return nil }
func (l *streamLayer) Addr() net.Addr { return idAddr(l.store.cfg.ID) }

// Dial has the timeouts of Store.openInTurn.
func (l *streamLayer) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	conn, err := l.store.dial(l.store.ctx, string(address), purposeRaft)
	if err != nil {
		return nil, err
	}
	bound := l.store.cfg.Timing.Call
	return &progressConn{boundedConn{l.store.track(conn, string(address)), bound}, bound}, nil
}

// idAddr is a member ID as a net.Addr.
type idAddr string

func (idAddr) Network() string  { return "member" }
func (a idAddr) String() string { return string(a) }
