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

const (
	// congestingBytes is how many unacknowledged bytes make a message large.
	congestingBytes = 4 << 10
	// ackSilenceFactor is for how many election timeouts an acknowledgement counts. TCP waits that long after repeated losses.
	ackSilenceFactor = 3
)

// A pendingHeartbeat is a heartbeat whose answer Raft may not have waited for. Its fields are set before done is closed.
type pendingHeartbeat struct {
	term uint64
	done chan struct{}
	resp raft.AppendEntriesResponse
	err  error
}

// sendHeartbeat sends a heartbeat, or continues to wait for the previous one. It succeeds without an answer while a large message
// to that peer makes progress.
func (t *transport) sendHeartbeat(id string, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	t.mu.Lock()
	c := t.contact(id)
	pending := c.heartbeat
	c.heartbeat = nil
	exposed := !c.nonVoter && !c.transfer.IsZero()
	t.mu.Unlock()
	if pending == nil || pending.term != args.Term {
		if !exposed {
			return t.exchange(id, args, resp)
		}
		pending = t.startHeartbeat(id, *args)
	}
	for {
		select {
		case <-pending.done:
			*resp = pending.resp
			if pending.err != nil && t.store.isReceiving(id) {
				return nil
			}
			return pending.err
		case <-time.After(t.store.cfg.Timing.Election / 4):
		case <-t.store.closed:
			return errStopped
		}
		if t.store.isReceiving(id) {
			t.mu.Lock()
			c.heartbeat = pending
			t.mu.Unlock()
			*resp = raft.AppendEntriesResponse{}
			return nil
		}
	}
}

func (t *transport) startHeartbeat(id string, args raft.AppendEntriesRequest) *pendingHeartbeat {
	pending := &pendingHeartbeat{term: args.Term, done: make(chan struct{})}
	t.store.spawn(func() { // if the store is closing, the caller sees that
		defer close(pending.done)
		pending.err = t.exchange(id, &args, &pending.resp)
	})
	return pending
}

// isReceiving reports whether a large message to a peer is in flight, and its host has lately acknowledged a part of it.
func (s *Store) isReceiving(peer string) bool {
	return slices.ContainsFunc(s.conns.all(), func(conn *trackedConn) bool {
		return conn.peer == peer && unsent(conn) >= congestingBytes && ackedWithin(conn, ackSilenceFactor*s.cfg.Timing.Election)
	})
}

func ackedWithin(conn *trackedConn, d time.Duration) (acked bool) {
	withSocket(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		acked = err == nil && time.Duration(info.Last_ack_recv)*time.Millisecond < d
	})
	return acked
}
