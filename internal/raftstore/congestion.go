package raftstore

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// A large message fills the queue of a narrow link, and the heartbeats behind it arrive late or are lost. If the leader needs that
// peer for its quorum, its lease would expire before the message has arrived, in every term. So the peer's acknowledgements of
// that message renew the lease in place of the late answer. Neither commits nor reads rely on the lease.
//
// Answers are also late on a long link. Raft sends a heartbeat only after the previous answer and a pause, which together can
// outlast the lease and the follower's timeout. So the heartbeats to a distant voter overlap. They also do under a raised election
// timeout, so that a lost packet delays only one of them.

const (
	// maxPendingHeartbeats limits the overlap. Each heartbeat needs a connection of its own.
	maxPendingHeartbeats = 3
	// congestingBytes is how many unacknowledged bytes make a message large.
	congestingBytes = 4 << 10
	// ackSilenceFactor is for how many election timeouts an acknowledgement counts. TCP waits that long after repeated losses.
	ackSilenceFactor = 3
)

// pendingHeartbeats are the heartbeats to one peer whose answers Raft has not seen yet.
type pendingHeartbeats struct {
	term    uint64
	count   int
	answers chan heartbeatAnswer
}

type heartbeatAnswer struct {
	resp raft.AppendEntriesResponse
	err  error
}

// sendHeartbeat sends a heartbeat, unless enough are pending, and returns the next answer. It succeeds without an answer while a
// large message to that peer makes progress, and while the transport vouches for the peer.
func (t *transport) sendHeartbeat(id string, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	raftLease, vouched := t.store.cfg.Timing.Election, t.vouchesFor(id)
	t.mu.Lock()
	c := t.contact(id)
	pending := c.heartbeats
	c.heartbeats = nil
	congestible := !c.nonVoter && !c.transfer.IsZero()
	distant := !c.nonVoter && (c.roundTrip > raftLease/2 || vouched)
	t.mu.Unlock()
	for ; pending != nil && !distant && len(pending.answers) > 0; pending.count-- {
		<-pending.answers // it would take the place of a heartbeat that the peer is waiting for
	}
	if pending == nil || pending.term != args.Term || pending.count == 0 {
		if !congestible && !distant && !vouched {
			return t.exchange(id, args, resp)
		}
		pending = &pendingHeartbeats{term: args.Term, answers: make(chan heartbeatAnswer, maxPendingHeartbeats)}
	}
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		c.heartbeats = pending
	}()
	for {
		if pending.count == 0 || distant && pending.count < maxPendingHeartbeats {
			t.startHeartbeat(id, *args, pending)
		}
		select {
		case answer := <-pending.answers:
			pending.count--
			*resp = answer.resp
			if answer.err != nil && (t.vouchesFor(id) || t.store.isReceiving(id)) {
				return nil
			}
			return answer.err
		case <-time.After(raftLease / 4):
		case <-t.store.closed:
			return errStopped
		}
		if t.vouchesFor(id) || t.store.isReceiving(id) {
			*resp = raft.AppendEntriesResponse{}
			return nil
		}
	}
}

func (t *transport) startHeartbeat(id string, args raft.AppendEntriesRequest, pending *pendingHeartbeats) {
	pending.count++
	t.store.spawn(func() { // if the store is closing, the caller sees that
		var answer heartbeatAnswer
		answer.err = t.exchange(id, &args, &answer.resp)
		pending.answers <- answer
	})
}

// isReceiving reports whether a large message to a peer is in flight, and its host has lately sent an acknowledgement. That
// may be a duplicate, but progressConn ends a message that stands still.
func (s *Store) isReceiving(peer string) bool {
	return slices.ContainsFunc(s.conns.all(), func(conn *trackedConn) bool {
		return conn.peer == peer && unsent(conn) >= congestingBytes && ackedWithin(conn, ackSilenceFactor*s.timing().Election)
	})
}

func ackedWithin(conn *trackedConn, d time.Duration) (acked bool) {
	withSocket(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		acked = err == nil && time.Duration(info.Last_ack_recv)*time.Millisecond < d
	})
	return acked
}
