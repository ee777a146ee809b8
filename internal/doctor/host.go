package doctor

import (
	"context"
	"sync/atomic"
	"time"

	"incusd/api"
)

const (
	// hostInterval is the time between two checks of the host unless a report requests one.
	hostInterval = 10 * time.Second
	// hostTimeout limits one check.
	hostTimeout = time.Minute
)

// A HostMonitor checks this member's host in the background, so that a slow check delays no report. A nil HostMonitor
// reports nothing.
type HostMonitor struct {
	check func(context.Context) []api.HostProblem
	// requests asks for a check. The channel that is sent is closed when the check has finished.
	requests chan chan struct{}
	latest   atomic.Pointer[hostResult]
}

type hostResult struct {
	problems []api.HostProblem
	started  time.Time
}

// NewHostMonitor returns a monitor that calls check, never concurrently, while Run runs.
func NewHostMonitor(check func(context.Context) []api.HostProblem) *HostMonitor {
	return &HostMonitor{check: check, requests: make(chan chan struct{})}
}

// Run checks the host until ctx ends.
func (h *HostMonitor) Run(ctx context.Context) {
	for done := make(chan struct{}); h != nil; {
		started := time.Now()
		checkCtx, cancel := context.WithTimeout(ctx, hostTimeout)
		h.latest.Store(&hostResult{h.check(checkCtx), started})
		cancel()
		close(done)
		select {
		case done = <-h.requests:
		case <-time.After(hostInterval):
			done = make(chan struct{})
		case <-ctx.Done():
			return
		}
	}
}

// Latest returns the result of the last check. It does not block.
func (h *HostMonitor) Latest() *api.MemberHost {
	if h == nil {
		return nil
	}
	r := h.latest.Load()
	if r == nil {
		return &api.MemberHost{Pending: true}
	}
	return &api.MemberHost{Problems: r.problems, AgeMS: milliseconds(time.Since(r.started))}
}

// refresh returns the result of a new check, or that of the last one if the new one takes longer than probeTimeout.
func (h *HostMonitor) refresh(ctx context.Context) *api.MemberHost {
	if h == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout().Least)
	defer cancel()
	done := make(chan struct{})
	for requests := h.requests; ; requests = nil {
		select {
		case requests <- done:
		case <-done:
			return &api.MemberHost{Problems: h.latest.Load().problems}
		case <-ctx.Done():
			return h.Latest()
		}
	}
}
