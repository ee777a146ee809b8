package raftstore

import (
	"time"

	"incusd/internal/base/collect"
)

// notifyPeers tells all members of the newest commit. At most one message is in flight to each. A member that misses
// it learns of the commit with the next round of replication.
func (s *Store) notifyPeers() {
	for _, srv := range s.servers() {
		if srv.ID == s.cfg.ID {
			continue
		}
		s.noticeMu.Lock()
		n := collect.Entry(&s.notices, srv.ID)
		start := !n.running
		n.running, n.again = true, n.running
		s.noticeMu.Unlock()
		if start && !s.spawn(func() { s.sendNotices(srv.ID, n) }) {
			return
		}
	}
}

// notice is the state of the messages to one member: whether one is in flight, and whether another must follow.
type notice struct{ running, again bool }

func (s *Store) sendNotices(id string, n *notice) {
	for {
		s.transport.awaitBatch(id)
		if last, _ := s.transport.lastAnswer(id); time.Since(last) < s.timing().Election*2 {
			term := s.raft.CurrentTerm()
			// The conditions are those of leaderReadIndex: a command of this term is applied before the index is
			// read, and this member still leads afterwards. Otherwise the index may be another leader's.
			ready := s.fsm.state.View().Term() == term
			msg := CommitNotice{Leader: s.cfg.ID, Term: term, Index: s.fsm.applied.Load(), EntryTerm: term, Silent: s.silent()}
			msg.RoundTrip = s.RoundTrip()
			if ready && s.leads(term) {
				if err := s.call(s.ctx, id, "Commit", &msg, &struct{}{}); err != nil {
					s.cfg.Logger.Debug("commit notice not delivered", "member", id, "err", err)
				}
			}
		}
		s.noticeMu.Lock()
		if !n.again {
			n.running = false
			s.noticeMu.Unlock()
			return
		}
		n.again = false
		s.noticeMu.Unlock()
	}
}
