package doctor

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// WriteEndpoint calls CheckWrite on a member. It is a GET because it changes no state.
var WriteEndpoint = peer.Get[api.WriteCheck]("/internal/cluster/write-check")

// CheckWrite commits a change without effect through this member.
func (d *Doctor) CheckWrite(ctx context.Context) api.WriteCheck {
	began := time.Now()
	err := d.cfg.ProbeWrite(ctx)
	return writeCheckOf(err, time.Since(began))
}

func writeCheckOf(err error, took time.Duration) api.WriteCheck {
	check := api.WriteCheck{Committed: err == nil, TookMS: milliseconds(took)}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		check.Reason, check.Detail = api.Timeout, "The member did not finish the check in time"
	case err != nil:
		failure := api.AsError(err)
		check.Reason, check.Detail = failure.Reason, failure.Message
	}
	return check
}

// checkWrites sets Write for the members that have reported. They write concurrently, so that the leader batches their
// changes into few log entries.
func (d *Doctor) checkWrites(ctx context.Context, view *raftstore.View, members []findings.Member) {
	ctx, cancel := writeTimeout().Start(ctx, d.cfg.RoundTrip)
	defer cancel()
	var wg sync.WaitGroup
	for i, m := range members {
		if row, ok := view.Member(m.ID); ok && m.Report != nil {
			wg.Go(func() { members[i].Write = new(d.checkWriteOf(ctx, row)) })
		}
	}
	wg.Wait()
}

func (d *Doctor) checkWriteOf(ctx context.Context, m *state.Member) api.WriteCheck {
	if m.ID == d.cfg.ID() {
		return d.CheckWrite(ctx)
	}
	began := time.Now()
	check, err := WriteEndpoint.Call(ctx, d.cfg.Peer, m, peer.None{})
	if err != nil {
		return writeCheckOf(err, time.Since(began))
	}
	return check
}
