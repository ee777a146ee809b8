package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/doctor/findings"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// An examination is the answer of one member.
type examination struct {
	report          *api.MemberReport
	problem, detail string
	// offset is how far the member's clock is ahead of this one's. It may be wrong by uncertainty.
	offset, uncertainty time.Duration
	clockKnown          bool
}

// examine asks all members for their reports at the same time.
func (d *Doctor) examine(ctx context.Context, view *raftstore.View) map[string]examination {
	var own atomic.Pointer[api.MemberReport]
	examine := func(m *state.Member) (examination, error) {
		ctx, cancel := wait.WithTimeoutFunc(ctx, func() time.Duration { return d.timeoutFor(m, own.Load()) })
		defer cancel()
		if m.ID != d.cfg.ID() {
			return d.examinePeer(ctx, m), nil
		}
		report := d.cfg.Report(ctx, "")
		own.Store(&report)
		return examination{report: &report, clockKnown: true}, nil
	}
	seen := make(map[string]examination)
	for _, result := range peer.All(view.Members(), examine) {
		seen[result.Member.ID] = result.Value
	}
	return seen
}

// timeoutFor returns how long m may take to report. own is this member's report; nil until it is complete.
func (d *Doctor) timeoutFor(m *state.Member, own *api.MemberReport) time.Duration {
	timeout := reportTimeout().At(d.cfg.RoundTrip())
	if own != nil && slices.ContainsFunc(own.Peers, func(p api.PeerReach) bool { return p.ID == m.ID && p.Reached }) {
		return max(timeout, reachedTimeout)
	}
	return timeout
}

func (d *Doctor) examinePeer(ctx context.Context, m *state.Member) examination {
	sent := d.cfg.Now()
	report, date, err := FetchReport(ctx, d.cfg.Peer(m), m.Address)
	received := d.cfg.Now()
	switch {
	case err != nil:
		out := examination{problem: findings.Problem(err), detail: err.Error()}
		if !date.IsZero() { // a refusal has the time; a wrong clock may be its cause
			out.offset = date.Sub(received)
			out.uncertainty = received.Sub(sent) + time.Second
			out.clockKnown = true
		}
		return out
	case report.ID != m.ID: // possible because all members show the same certificate
		return examination{problem: api.ReachWrongServer, detail: fmt.Sprintf("the member at that address is %s", report.Name)}
	}
	out := examination{report: report, clockKnown: true}
	out.offset, out.uncertainty = clockOffset(sent, received, report.Time, time.Duration(report.TookMS*float64(time.Millisecond)))
	return out
}

// FetchReport gets the report of the member at address; transport must lead to that member. If the member refuses, FetchReport
// also returns the time by that member's clock.
func FetchReport(ctx context.Context, transport http.RoundTripper, address string) (*api.MemberReport, time.Time, error) {
	var report api.MemberReport
	err := peer.Do(ctx, transport, peer.Call{Method: http.MethodGet, Address: address, Path: PathReport, Agent: peer.Agent}, &report)
	var refusal *peer.Refusal
	switch {
	case err == nil:
		return &report, time.Time{}, nil
	case !errors.As(err, &refusal):
		return nil, time.Time{}, err
	case refusal.Err.Code != http.StatusForbidden:
		return nil, time.Time{}, fmt.Errorf("no report: %s", refusal.Err.Message)
	}
	return nil, refusal.Date, &api.Error{Reason: api.NotAuthorized, Message: refusal.Err.Message, Code: refusal.Err.Code}
}
