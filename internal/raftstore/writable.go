package raftstore

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// Whether a member can write is decided by the outcome of its proposals. If there is no recent one, it proposes a *write
// probe*: a command without effect, which takes the path of any ordinary change, from the admission on a full disk to this
// member's own tables. Nothing is proposed before somebody asks.

const (
	// writeProofAge is how long an applied entry proves that the cluster commits. A member's own proposal counts for that
	// long times the number of members, so the rate of probes does not grow with the cluster.
	writeProofAge = 30 * time.Second
	// writeProbePause is the least time between two probes of Writable.
	writeProbePause = time.Second
	// overdueProposal is how long a proposal may wait for its outcome before it raises a doubt.
	overdueProposal = time.Second
)

// writeProbeTimeout is how long a probe may take. It may have to connect to the leader, and to wait for an earlier entry.
func writeProbeTimeout() Timeout { return Timeout{Least: 5 * time.Second, RoundTrips: 12} }

// writableTimeout is how long Writable blocks.
func writableTimeout() Timeout { return Timeout{Least: time.Second, RoundTrips: readRoundTrips} }

// writeOutcomes has what this member knows about its recent proposals.
type writeOutcomes struct {
	mu sync.Mutex
	// succeeded is when an ordinary proposal was last committed and applied; zero if none was.
	succeeded time.Time
	// doubted is set if a proposal has failed or become overdue since then. That may be its caller's fault, so only a probe
	// decides.
	doubted bool
	// waitingSince is the start of the first proposal that has become overdue since one was applied or a probe ended; zero if
	// none has.
	waitingSince time.Time
	// failure is the error of the last probe, until a proposal succeeds.
	failure error
	// probe is the last probe, which may still run; nil before the first.
	probe *writeProbe
}

// A writeProbe is one attempt, which all callers of that moment share. err and ended are set before done is closed.
type writeProbe struct {
	done         chan struct{}
	err          error
	began, ended time.Time
}

// observe records whether a proposal was committed and applied here.
func (w *writeOutcomes) observe(kind string, applied bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !applied {
		w.doubted = true
		return
	}
	w.waitingSince = time.Time{}
	if priorityOf(kind) == ordinary { // the others also succeed on a full disk
		w.succeeded, w.doubted, w.failure = time.Now(), false, nil
	}
}

// watch raises a doubt if a proposal that begins now becomes overdue. The caller stops the timer when the proposal has ended.
func (w *writeOutcomes) watch() *time.Timer {
	began := time.Now()
	return time.AfterFunc(overdueProposal, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.doubted = true
		if w.waitingSince.IsZero() {
			w.waitingSince = began
		}
	})
}

// unconfirmedFor returns how long the running probe p has waited, or an earlier proposal after which none was applied.
func (w *writeOutcomes) unconfirmedFor(p *writeProbe) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.waitingSince.IsZero() && w.waitingSince.Before(p.began) {
		return time.Since(w.waitingSince)
	}
	return time.Since(p.began)
}

// doubt records that a proposal has found no leader or got no answer, or that the leader may refuse the next one.
func (w *writeOutcomes) doubt() { w.observe("", false) }

// ProbeWrite commits an entry without effect through this member, and waits until it is applied here. It blocks for five
// seconds at most, or longer on a slow network. Every call may write to the disks of all members; see Writable for callers
// that are not trusted.
func (s *Store) ProbeWrite(ctx context.Context) error {
	s.outcomes.mu.Lock()
	p := s.joinWriteProbe()
	s.outcomes.mu.Unlock()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Writable returns why no change can be made through this member, or nil. It blocks for a second at most, or longer on a slow
// network. It makes a linearizable read, and starts a probe only if recent proposals leave a doubt. While that probe runs, the
// previous outcome counts, until proposals have been unconfirmed for as long as a probe may take.
func (s *Store) Writable(ctx context.Context) error {
	if s.isLeaderless() {
		return s.noQuorum("no leader is known")
	}
	if s.log.stalled(s.cfg.Timing.DiskStall) && !s.reserve.full() { // on a full disk, the probe names the cause
		return api.Errorf(api.Timeout, "A write to this member's disk is blocked")
	}
	ctx, cancel := writableTimeout().Start(ctx, s.RoundTrip)
	defer cancel()
	view, err := s.Read(ctx)
	if err != nil {
		return err
	}
	if p := s.probeIfDue(len(view.Members())); p != nil {
		select {
		case <-p.done:
		case <-ctx.Done():
			if s.outcomes.unconfirmedFor(p) > writeProbeTimeout().At(s.RoundTrip()) {
				return errUnconfirmed()
			}
		}
	}
	w := &s.outcomes
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failure == nil && w.succeeded.IsZero() {
		return api.Errorf(api.Unavailable, "No change has been committed through this member since its start")
	}
	return w.failure
}

// probeIfDue returns a running probe, or nil if none is needed or the last one has just ended.
func (s *Store) probeIfDue(members int) *writeProbe {
	w := &s.outcomes
	w.mu.Lock()
	defer w.mu.Unlock()
	proven := time.Since(s.fsm.lastApply()) < writeProofAge && time.Since(w.succeeded) < writeProofAge*time.Duration(members)
	mayRefuse := s.reserve.full() && s.IsLeader()
	if proven && !w.doubted && !mayRefuse {
		return nil
	}
	if p := w.probe; p != nil && wait.IsClosed(p.done) && time.Since(p.ended) < writeProbePause {
		return nil
	}
	return s.joinWriteProbe()
}

// joinWriteProbe returns the running probe, and starts one if there is none. The caller holds s.outcomes.mu.
func (s *Store) joinWriteProbe() *writeProbe {
	w := &s.outcomes
	if w.probe != nil && !wait.IsClosed(w.probe.done) {
		return w.probe
	}
	p := &writeProbe{done: make(chan struct{}), began: time.Now()}
	w.probe = p
	finish := func(err error) {
		p.err, p.ended = err, time.Now()
		w.failure, w.doubted = err, err != nil
		w.waitingSince = time.Time{}
		close(p.done)
	}
	started := s.spawn(func() {
		err := s.proposeProbe()
		w.mu.Lock()
		defer w.mu.Unlock()
		finish(err)
	})
	if !started {
		finish(errStopped)
	}
	return p
}

func (s *Store) proposeProbe() error {
	cmd, err := state.NewProbe(s.cfg.Now())
	if err != nil {
		return err
	}
	return s.commitProbe(s.ctx, cmd)
}

// commitProbe proposes a probe or a mark, and waits until it is applied here.
func (s *Store) commitProbe(ctx context.Context, cmd state.Command) error {
	ctx, cancel := writeProbeTimeout().Start(ctx, s.RoundTrip)
	defer cancel()
	_, err := s.Propose(ctx, cmd)
	switch {
	case state.IsProbeResult(err): // Propose returns a rejection even if this member has not applied it
		newest, _, _ := s.commits.get()
		return s.awaitApplied(ctx, newest)
	case errors.Is(err, api.OutcomeUnknown): // nobody has to find out what became of a probe
		return errUnconfirmed()
	}
	return err
}

func errUnconfirmed() error {
	return api.Errorf(api.Timeout, "The leader has not confirmed the change in time")
}
