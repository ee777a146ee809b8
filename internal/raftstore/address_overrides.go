package raftstore

import (
	"maps"
	"sync"

	"incusd/internal/state"
)

// moves has addresses of members that are used in place of those in the tables. Such an override is dropped once the
// member's row shows a different address from the one that it replaced.
//
// A member that was away may miss that another one moved and moved back, if it gets only the result in a snapshot.
// Then it cannot tell an outdated override from a valid one. So both addresses are tried in turn, the override first.
type moves struct {
	mu sync.Mutex
	// noted are the overrides that an administrator gave, for a cluster that could not record them.
	noted map[string]Move
	// doubtful are the members that were not found at their noted address the last time.
	doubtful map[string]bool
	// heard are the addresses at which this member has found others that asked for it. They are used before the
	// tables have them: without them there may be no leader to record them, because an election may need the vote of
	// a member that has moved.
	heard map[string]Move
}

// apply returns the peer with its override, if there is one.
func (m *moves) apply(p Peer) Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	if move, ok := m.heard[p.ID]; ok && move.From == p.Address {
		p.Address = move.To
	} else if move, ok := m.noted[p.ID]; ok && move.From == p.Address && !m.doubtful[p.ID] {
		p.Address = move.To
	}
	return p
}

// found notes that the member with that ID, whose row has the address from, was found at the address to.
func (m *moves) found(id, from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if from == to {
		delete(m.heard, id)
		return
	}
	if m.heard == nil {
		m.heard = make(map[string]Move)
	}
	m.heard[id] = Move{From: from, To: to}
}

// missed notes that a member was not found at address. The next attempt uses its other address.
func (m *moves) missed(id, address string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.heard[id].To == address {
		delete(m.heard, id)
	}
	move, ok := m.noted[id]
	switch {
	case ok && address == move.To:
		if m.doubtful == nil {
			m.doubtful = make(map[string]bool)
		}
		m.doubtful[id] = true
	case ok && address == move.From:
		delete(m.doubtful, id)
	}
}

// forget drops the overrides that are no longer valid.
func (m *moves) forget(view *state.View) {
	m.mu.Lock()
	defer m.mu.Unlock()
	spent := func(id string, move Move) bool { return move.Spent(view, id) }
	maps.DeleteFunc(m.noted, spent)
	maps.DeleteFunc(m.heard, spent)
}

// Spent reports whether the member's row has a different address from the one that was replaced.
func (m Move) Spent(view *state.View, id string) bool {
	row, ok := view.Member(id)
	return ok && row.Address != m.From
}
