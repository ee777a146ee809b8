package guard

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/internal/state/lease"
)

// A round is one attempt to renew all leases. Guard.mu protects pending.
type round struct {
	renewals map[string]lease.Renewal
	// pending has the instances that need a read.
	pending map[string]bool
}

// renew asks each holder for its promises, and then all readers for the rows of the leases that are left.
func (g *Guard) renew(ctx context.Context, interval time.Duration) {
	// Rounds overlap, so that a slow answer still counts.
	roundTimeout, promiseTimeout := 4*interval, interval/4
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	r, byHolder := g.beginRound()
	var promises, calls sync.WaitGroup
	defer calls.Wait()
	for holder, seqs := range byHolder {
		promises.Go(func() { g.ask(ctx, r, holder, Renewal{Promise: seqs}) })
	}
	answered := make(chan struct{})
	calls.Go(func() {
		promises.Wait()
		close(answered)
	})
	select {
	case <-answered:
	case <-time.After(promiseTimeout):
	}
	g.mu.Lock()
	ids := slices.Collect(maps.Keys(r.pending))
	g.mu.Unlock()
	if len(ids) == 0 {
		return
	}
	readers := slices.AppendSeq(g.peers.readers(), maps.Keys(byHolder))
	slices.Sort(readers)
	for _, reader := range slices.Compact(readers) {
		calls.Go(func() { g.ask(ctx, r, reader, Renewal{Read: ids}) })
	}
}

func (g *Guard) beginRound() (r round, byHolder map[string]map[string]uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, byHolder = round{map[string]lease.Renewal{}, map[string]bool{}}, map[string]map[string]uint64{}
	now := g.cfg.Host.Now()
	for id, e := range g.leases {
		if e.Holder == "" {
			continue
		}
		if byHolder[e.Holder] == nil {
			byHolder[e.Holder] = map[string]uint64{}
		}
		r.renewals[id] = e.Renew(now)
		r.pending[id] = true
		byHolder[e.Holder][id] = e.Seq
	}
	return r, byHolder
}

// ask sends one request of a round, and applies the answer.
func (g *Guard) ask(ctx context.Context, r round, member string, request Renewal) {
	answer, err := g.peers.call(ctx, member, request)
	if err != nil {
		g.cfg.Log.Debug("lease renewal failed", "member", member, "err", err)
		return
	}
	g.applyAnswer(r, request, answer)
}

func (g *Guard) applyAnswer(r round, request Renewal, answer Answer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, sent := range request.Promise {
		if seq, ok := answer.Promised[id]; ok && g.leases[id] != nil {
			g.leases[id].Promised(r.renewals[id])
			if seq <= sent { // otherwise the row has changed, which a dead daemon does not report
				delete(r.pending, id)
			}
		}
	}
	for _, id := range request.Read {
		if row, ok := answer.Rows[id]; ok && g.leases[id] != nil {
			e := g.leases[id]
			e.Read(r.renewals[id], row) // a holder that hears the guard cancels its own claim
			e.forced = e.forced && row.Owner == g.member
		}
	}
	g.enforceAll()
}
