package raftstore

import (
	"maps"
	"sync"

	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// addressOverrides has addresses of members that are used in place of those in the tables. Such an override is dropped once the
// member's row shows a different address from the one that it replaced.
//
// A member that was offline may miss that another one moved and moved back, if it gets only the result in a snapshot.
// Then it cannot tell an outdated override from a valid one. So both addresses are tried in turn, the override first.
type addressOverrides struct {
	mu sync.Mutex
	// configured are the overrides that an administrator gave, for a cluster that could not record them.
	configured map[string]Move
	// unreachable are the members that were not found at their configured address the last time.
	unreachable map[string]bool
	// discovered are the addresses at which this member has found others that asked for it. They are used before the
	// tables have them: without them there may be no leader to record them, because an election may need the vote of
	// a member that has moved.
	discovered map[string]Move
}

// apply returns the peer with its override, if there is one.
func (m *addressOverrides) apply(p Peer) Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	if move, ok := m.discovered[p.ID]; ok && move.From == p.Address {
		p.Address = move.To
	} else if move, ok := m.configured[p.ID]; ok && move.From == p.Address && !m.unreachable[p.ID] {
		p.Address = move.To
	}
	return p
}

// found records that the member with that ID, whose row has the address from, was found at the address to.
func (m *addressOverrides) found(id, from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if from == to {
		delete(m.discovered, id)
		return
	}
	collect.Put(&m.discovered, id, Move{From: from, To: to})
}

// missed records that a member was not found at address. The next attempt uses its other address.
func (m *addressOverrides) missed(id, address string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.discovered[id].To == address {
		delete(m.discovered, id)
	}
	move, ok := m.configured[id]
	switch {
	case ok && address == move.To:
		collect.Put(&m.unreachable, id, true)
	case ok && address == move.From:
		delete(m.unreachable, id)
	}
}

// forget drops the overrides that are no longer valid.
func (m *addressOverrides) forget(view *state.View) {
	m.mu.Lock()
	defer m.mu.Unlock()
	spent := func(id string, move Move) bool { return move.Spent(view, id) }
	maps.DeleteFunc(m.configured, spent)
	maps.DeleteFunc(m.discovered, spent)
}

// Spent reports whether the member's row has a different address from the one that was replaced.
func (m Move) Spent(view *state.View, id string) bool {
	row, ok := view.Member(id)
	return ok && row.Address != m.From
}
