package raftstore

import (
	"context"
	"encoding/json"
	"errors"
	"sync"

	"incusd/api"
	"incusd/internal/state"
)

// A member is excluded from its cluster when it was removed, when a recovery went on without it, or when it is a copy
// of another machine. An excluded member neither votes nor leads, and neither receives nor sends entries. Its daemon
// keeps running, to say so and to show the state that it last knew.

// removal is what this member knows of its own removal. The entry that removes its row may never reach it, because
// the other members stop speaking to it then. So it learns of its removal from its own tables, or when another member
// refuses a connection from it. While it has no leader, the probe round opens such connections. The member that refuses
// has proved to be a member of this cluster, and IDs are never used again, so a single tombstone is enough. The
// exception is a tombstone of an ancestry that a recovery has ended: the cluster may have gone on from this very
// member's copy.
type removal struct {
	mu      sync.Mutex
	removed *state.Removed
	known   chan struct{} // closed when removed is set
}

// Removal returns the tombstone of this member, if it was removed.
func (s *Store) Removal() (*state.Removed, bool) {
	s.removal.mu.Lock()
	defer s.removal.mu.Unlock()
	return s.removal.removed, s.removal.removed != nil
}

// WatchRemoval returns a channel that is closed when this member learns that it was removed. From then on the store
// changes nothing and speaks to no other member: Propose and Read fail with api.MemberRemoved, and ReadOrStale says
// so.
func (s *Store) WatchRemoval() <-chan struct{} { return s.removal.known }

// Left takes the leader's answer to this member's own "member.leave". That answer may be all that this member hears
// of its removal.
func (s *Store) Left(res state.Result) error {
	var r state.Removed
	if err := json.Unmarshal(res.Value, &r); err != nil {
		return err
	}
	s.learnRemoval(&r)
	return nil
}

// learnRemoval records that this member was removed, and ends its part in the cluster. It ignores a tombstone that is
// nil or of another member.
func (s *Store) learnRemoval(r *state.Removed) {
	if r == nil || r.ID != s.cfg.ID {
		return
	}
	s.removal.mu.Lock()
	first := s.removal.removed == nil
	if first {
		s.removal.removed = r
		close(s.removal.known)
	}
	s.removal.mu.Unlock()
	if !first {
		return
	}
	s.cfg.Logger.Warn("this server was removed from the cluster", "name", r.Name, "at", r.At, "graceful", r.Graceful)
	s.setLeader("")
	s.conns.closeAll()
}

// Excluded returns why this member is excluded from its cluster; nil while it takes part.
func (s *Store) Excluded() *api.Error {
	if err := s.excluded(); err != nil {
		return api.AsError(err)
	}
	return nil
}

// excluded is like Excluded, but returns an error.
func (s *Store) excluded() error {
	if r, removed := s.Removal(); removed {
		return r.Refusal()
	}
	if reason := s.fenceReason.Load(); reason != nil {
		return reason
	}
	return nil
}

// Departed reports whether the server of the former member m, whose row is gone, has left the cluster. That is so if
// it refuses the connection, or if nothing answers at its address. If the attempt times out, Departed returns false.
// It blocks for helloTime at most.
func (s *Store) Departed(ctx context.Context, m *state.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, helloTime)
	defer cancel()
	conn, err := s.link().open(ctx, Peer{ID: m.ID, Address: m.Address, Fingerprint: m.Fingerprint, Former: m.Former}, purposeCall)
	if err == nil {
		conn.Close()
	}
	return err != nil && !errors.Is(err, context.DeadlineExceeded)
}

func (s *Store) removed() bool {
	_, removed := s.Removal()
	return removed
}

// refusal returns the answer to a caller that is not a member as far as this one knows. Only a tombstone proves that
// the caller was removed. If there is none, the caller's row may not have arrived here yet.
func (s *Store) refusal(id, fingerprint string) *welcome {
	if r, ok := s.fsm.state.View().Removed(id); ok && r.Fingerprint == fingerprint {
		return &welcome{Error: r.Refusal(), Removed: r}
	}
	return &welcome{Error: api.Errorf(api.NotAuthorized, "the certificate %.12s does not belong to a known member", fingerprint)}
}

// Fence permanently excludes this member from its cluster, for a reason other than its removal. Calls that wait for
// the cluster fail with that reason. Further calls have no effect.
func (s *Store) Fence(reason *api.Error) {
	if !s.fenceReason.CompareAndSwap(nil, reason) {
		return
	}
	s.cfg.Logger.Error("this member no longer participates in its cluster", "reason", reason.Reason, "err", reason.Message)
	s.stopRaft() // the files stay open, to show the state
	s.conns.closeIf(func(string) bool { return true })
	s.clients.closeAll()
}

// SetFenceReason replaces the reason for which this member was fenced, once more is known about it.
func (s *Store) SetFenceReason(reason *api.Error) { s.fenceReason.Store(reason) }

// FenceReason returns why this member was fenced; nil if it was not.
func (s *Store) FenceReason() *api.Error { return s.fenceReason.Load() }

// learnFenced is called when another member, which has proved its key, is of a later incarnation than this one. It
// fences this member.
func (s *Store) learnFenced(by string, reason *api.Error) {
	if s.excluded() != nil {
		return
	}
	s.Fence(reason)
	s.spawn(func() {
		reason := s.explain(by, reason)
		s.fenceReason.Store(reason)
		if s.cfg.OnFenced != nil {
			s.cfg.OnFenced(reason)
		}
	})
}
