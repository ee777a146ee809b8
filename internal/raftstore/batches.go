package raftstore

import (
	"slices"
	"strings"
	"time"

	"incusd/internal/state"
)

// A spare member, which has no database role, gets entries and commit notices in batches. It then writes its log and runs its
// loops once for a burst of commands, such as a launch, and not once for each. Only the frequent commands are held back; see mayLag.
const (
	// batchInterval is the least time between two batches, and so the most by which it delays a spare member's local view.
	batchInterval = 250 * time.Millisecond
	// demandTime is how long a member gets each entry at once after a demand.
	demandTime = time.Second
	// maxBatchLag is the number of further entries with which a member is catching up, and gets them without a delay.
	maxBatchLag = 3
)

// A batching is the state of the batches to one peer.
type batching struct {
	// due is when the next batch may be sent, and demanded when the peer has last waited for an entry.
	due, demanded time.Time
	// released is closed at the next demand; nil if nothing waits.
	released chan struct{}
}

// beginBatch holds back what follows the entries that are about to be sent to a peer, if that is a spare member without demand.
func (t *transport) beginBatch(id string) {
	m, ok := t.store.fsm.state.View().Member(id)
	if !ok || m.State != state.MemberActive || m.Role != state.RoleSpare {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.contact(id); c.nonVoter && time.Since(c.batch.demanded) > demandTime {
		c.batch.due = time.Now().Add(batchInterval)
	}
}

// awaitBatch blocks until the next batch to a peer is due.
func (t *transport) awaitBatch(id string) {
	t.mu.Lock()
	b := &t.contact(id).batch
	delay := time.Until(b.due)
	if delay > 0 && b.released == nil {
		b.released = make(chan struct{})
	}
	released := b.released
	t.mu.Unlock()
	if delay <= 0 {
		return
	}
	select {
	case <-time.After(delay):
	case <-released:
	case <-t.store.closed:
	}
}

// mayLag reports whether spare members may get a kind of command late. Others, such as the removal of a certificate, take effect
// through each member's local view.
func mayLag(kind string) bool {
	return strings.HasPrefix(kind, "instance.") || slices.Contains([]string{state.KindImageFiles, state.KindImageUse, state.KindAuditRecord}, kind)
}

// demandFor suspends the batches to all peers if a command must not lag.
func (t *transport) demandFor(cmds []state.Command) {
	if !slices.ContainsFunc(cmds, func(cmd state.Command) bool { return !mayLag(cmd.Kind) }) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.peers {
		c.batch.suspend()
	}
}

// demand suspends the batches to a peer that has a request waiting for an entry.
func (t *transport) demand(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.contact(id).batch.suspend()
}

func (b *batching) suspend() {
	if b.released != nil {
		close(b.released)
	}
	*b = batching{demanded: time.Now()}
}
