package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

// A View is the result of a read: the tables at one index, and who led at that time.
type View struct {
	*state.View
	// Leader is the leader's member ID, "" if none is known.
	Leader string
	// Stale is nil for a linearizable view, and says why it is not.
	Stale *Stale
	// Silent says for how long each silent member has not answered the leader, by member ID. Only a linearizable view
	// has it.
	Silent map[string]time.Duration
	// SplitBrain has the IDs of the members recently seen in another cluster that was recovered independently from
	// the same origin. Only ReadOrStale and ReadOrOffline set it.
	SplitBrain map[string]bool

	unloaded bool
}

// UnloadedView returns the view of a daemon that has not opened its local database yet, in place of nil. It answers like a
// server without any state: it has no cluster, member, certificate, instance or feature, and only the built-in default
// project, profile and group. The caller closes opened once there is a database, which wakes the view's watchers.
func UnloadedView(opened chan struct{}) *View {
	return &View{View: state.EmptyView(opened), unloaded: true}
}

// Loaded reports whether the view shows a local database. A lookup needs no such check. Code that acts on the absence of a
// row does, such as a reconciler that deletes what the tables do not list.
func (v *View) Loaded() bool { return v != nil && !v.unloaded }

// HasQuorum reports whether the cluster had a quorum when the view was read, although this member may be behind.
func (v *View) HasQuorum() bool {
	return v.Stale == nil || v.Stale.Reason == api.MemberBehind || v.Stale.Reason == api.DiskFull
}

// Stale says why a view shows only what this member last knew.
type Stale struct {
	// Reason is api.NoQuorum, api.MemberBehind, api.DiskFull if that keeps this member behind, or that of an exclusion.
	Reason api.Reason
	// Outdated is set if the view is known to lack a committed change, and says so. Nothing may be started from such a view.
	Outdated *api.Error
	// Message gives details if this member is fenced: by which recovery, for example.
	Message string
	// Index is that of the last entry applied here.
	Index uint64
	// Since is when this member lost contact with the leader, or when it was removed.
	Since time.Time
	// Silent has the IDs of the members that do not answer this one; nil if they were not asked yet.
	Silent map[string]bool
	// Quorum says who votes and which voters do not answer; nil if they were not asked yet.
	Quorum *Quorum
}

// Local returns the local database as it is. It may be behind, and does not block.
func (s *Store) Local() *View {
	return &View{View: s.fsm.state.View(), Leader: s.Leader()}
}

// Read returns a linearizable view: it has every command that was acknowledged on any member before Read was called.
// It blocks for about one exchange of messages, which all reads waiting at that moment share. Without a leader it
// fails with api.NoQuorum when ctx ends, and within a second if there has been no leader for Timing.GiveUp. A member that
// is behind fails with api.MemberBehind when ctx ends, or with api.DiskFull after Timing.Call if its disk is full.
func (s *Store) Read(ctx context.Context) (*View, error) {
	notice, err := s.readIndex(ctx)
	if err == nil {
		err = s.awaitApplied(ctx, notice)
	}
	if err != nil {
		return nil, err
	}
	s.caughtUp.Store(true)
	return &View{View: s.fsm.state.View(), Leader: notice.Leader, Silent: notice.Silent}, nil
}

// Basis returns a view from which a command can be prepared. The view need not be the latest, because Apply validates
// the command again. A leader returns its own tables without asking the others whether it still leads. If it does
// not, the command goes to the new leader or is refused. On other members Basis does the same as Read.
func (s *Store) Basis(ctx context.Context) (*View, error) {
	if term := s.raft.CurrentTerm(); s.leads(term) {
		if view := s.fsm.state.View(); view.Term() == term {
			return &View{View: view, Leader: s.cfg.ID}, nil
		}
	}
	return s.Read(ctx)
}

// ReadOrStale is like Read, but for descriptions, which must be available at any time. If Read does not succeed within
// Timing.StaleAfter, or longer on a slow network, ReadOrStale returns the local database, with Stale set. The caller must not
// act on that view.
func (s *Store) ReadOrStale(ctx context.Context) (*View, error) {
	if s.isLeaderless() {
		return s.staleView(s.isBehind()), nil
	}
	short, cancel := context.WithTimeout(ctx, Timeout{Least: s.cfg.Timing.StaleAfter, RoundTrips: readRoundTrips}.At(s.RoundTrip()))
	defer cancel()
	v, err := s.Read(short)
	if err == nil {
		v.SplitBrain = s.splitBrain.list()
		return v, nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return s.staleView(errors.Is(err, api.MemberBehind) || s.isBehind()), nil
}

// ReadOrOffline is like Read, but for actions that must also be possible without the cluster. It returns the local database,
// with Stale set, if there is no quorum, no leader is elected in time, this member is excluded, or its disk is full. A member
// that is behind waits, and fails with api.MemberBehind when ctx ends or after Timing.CatchUp.
func (s *Store) ReadOrOffline(ctx context.Context) (*View, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.CatchUp)
	defer cancel()
	for {
		if !s.isLeaderless() || !s.expectsNoLeader() {
			if v, err := s.readWhileUseful(ctx); err == nil {
				v.SplitBrain = s.splitBrain.list()
				return v, nil
			}
		}
		v := s.staleView(s.isBehind())
		switch {
		case errors.Is(ctx.Err(), context.Canceled), ctx.Err() != nil && v.Stale.Reason != api.MemberBehind:
			return nil, ctx.Err()
		case v.Stale.Reason != api.MemberBehind:
			return v, nil
		case ctx.Err() != nil, s.isClosed():
			return nil, v.Stale.Outdated
		}
		wait.Sleep(ctx, recheckInterval) // a leader is being elected
	}
}

// readWhileUseful is Read that gives up after Timing.StaleAfter, unless this member is catching up or a leader may still answer.
// It waits for a leader for Timing.GiveUp, and twice as long if the leader changes. After Timing.StaleAfter, that wait also ends
// halfway to the deadline, which ctx must have. The other half is left for the caller's work offline.
func (s *Store) readWhileUseful(ctx context.Context) (*View, error) {
	deadline, _ := ctx.Deadline()
	since, changed := time.Now(), s.leaderChanged()
	ctx, cancel := contextUntil(ctx, s.cfg.Timing.StaleAfter, func() bool {
		if s.isBehind() {
			since = time.Now()
			return s.reserve.full()
		}
		timeout := s.timing().GiveUp
		select {
		case <-changed:
			timeout *= 2
		default:
		}
		return s.expectsNoLeader() || time.Since(since) >= min(timeout, deadline.Sub(since)/2)
	})
	defer cancel()
	return s.Read(ctx)
}

// isLeaderless reports whether a read should not wait for a leader, because there has been none for a while.
func (s *Store) isLeaderless() bool {
	lost, since := s.leaderLost()
	return s.excluded() != nil || lost && time.Since(since) > s.cfg.Timing.StaleAfter
}

// expectsNoLeader reports whether waiting for an election is useless: this member is excluded, a majority of the voters does
// not answer it, or the elections have failed for Timing.GiveUp. Half of Timing.CatchUp bounds the latter, so that the waits of
// consecutive reads do not add up with a long election timeout.
func (s *Store) expectsNoLeader() bool {
	lost, since := s.leaderLost()
	timeout := min(s.timing().GiveUp, s.cfg.Timing.CatchUp/2)
	return s.excluded() != nil || lost && (s.isPartitioned() || time.Since(since) > timeout)
}

// staleView returns the local database. behind must be determined first, or the view could lack the entry that ends a lag.
func (s *Store) staleView(behind bool) *View {
	_, own, _ := s.commits.get()
	lacksOwn := !s.hasApplied(own.Index)
	v := &View{View: s.fsm.state.View()}
	v.Stale = &Stale{Reason: api.NoQuorum, Index: v.Index()}
	if r, removed := s.Removal(); removed {
		v.Stale.Reason, v.Stale.Since = api.MemberRemoved, r.At
		return v
	}
	v.SplitBrain = s.splitBrain.list()
	switch fenced := s.fenceReason.Load(); {
	case fenced != nil:
		v.Stale.Reason, v.Stale.Message = fenced.Reason, fenced.Message
	case behind && s.reserve.full():
		v.Leader = s.Leader()
		v.Stale.Reason = api.DiskFull
		v.Stale.Outdated = s.errBehind().WithHint("its disk is full; %s", s.behindOnFullDisk().Hint)
	case behind:
		v.Leader = s.Leader()
		v.Stale.Reason = api.MemberBehind
		v.Stale.Outdated = s.errBehind()
	default:
		lost, since := s.leaderLost()
		if !lost { // the leader has only just failed to answer
			since = time.Now()
		}
		v.Stale.Since = since
		v.Stale.Silent = s.reachability.get()
		if q, ok := s.lostQuorum(); ok {
			v.Stale.Quorum = &q
		}
		if lacksOwn {
			v.Stale.Outdated = s.errBehind().WithHint("it catches up when it reaches a quorum again; see incus cluster doctor")
		}
	}
	return v
}

// noQuorum returns the error for a call that found no leader. Once the other members were asked, the error names
// those that are missing. Before that it gives why, the reason of this call.
func (s *Store) noQuorum(why string) error {
	if err := s.excluded(); err != nil {
		return err
	}
	if s.isClosed() {
		return errStopped
	}
	view := s.fsm.state.View()
	q, ok := s.lostQuorum()
	if ok {
		why = q.describe(view)
	}
	err := api.Errorf(api.NoQuorum, "No quorum: %s", why)
	if s.UnknownCaller() != "" {
		return err.WithHint("this member may have been offline while the others were replaced; incus cluster doctor names the next step")
	}
	if ok && len(q.Missing) == 0 {
		return err.WithHint("try again in a few seconds; if that recurs, incus cluster doctor finds overloaded members and broken links")
	}
	return err
}

// A readRound is one confirmation of the read index. All reads that wait for it share it.
type readRound struct {
	done   chan struct{}
	notice CommitNotice
	err    error
}

// readIndex returns an index that was current after readIndex was called. The local database may not have applied it yet.
func (s *Store) readIndex(ctx context.Context) (CommitNotice, error) {
	start := time.Now()
	var why error = errors.New("no leader is known")
	for {
		if err := s.excluded(); err != nil {
			return CommitNotice{}, err
		}
		changed := s.leaderChanged()
		notice, err := s.joinRound(ctx)
		if err == nil {
			return notice, nil
		}
		if ctx.Err() == nil {
			why = err
		}
		if s.givenUp(start) {
			return CommitNotice{}, s.noQuorum(why.Error())
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return CommitNotice{}, ctx.Err()
			}
			if s.isBehind() {
				return CommitNotice{}, s.errBehind()
			}
			return CommitNotice{}, s.noQuorum(why.Error())
		case <-s.closed:
			return CommitNotice{}, errStopped
		}
	}
}

// joinRound waits for a round that has not begun yet. A round that is in progress does not count, because it may have
// asked the voters before the read began.
func (s *Store) joinRound(ctx context.Context) (CommitNotice, error) {
	s.roundMu.Lock()
	r := s.nextRound
	if r == nil {
		r = &readRound{done: make(chan struct{})}
		s.nextRound = r
		if !s.roundRuns {
			s.roundRuns = s.spawn(s.runRounds)
		}
	}
	s.roundMu.Unlock()
	select {
	case <-r.done:
		return r.notice, r.err
	case <-ctx.Done():
		return CommitNotice{}, ctx.Err()
	case <-s.closed:
		return CommitNotice{}, errStopped
	}
}

// runRounds runs one round after the other, for as long as reads wait for one.
func (s *Store) runRounds() {
	for {
		s.roundMu.Lock()
		r := s.nextRound
		s.nextRound = nil
		if r == nil {
			s.roundRuns = false
			s.roundMu.Unlock()
			return
		}
		s.roundMu.Unlock()
		r.notice, r.err = s.confirm(s.ctx)
		close(r.done)
	}
}

// confirm finds the read index. It waits briefly for the local database to apply it, so that the reads of a round share
// that wait. A longer wait would hold up the next round, and each read that gave up would be left with a later index to
// wait for.
func (s *Store) confirm(ctx context.Context) (CommitNotice, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Call)
	defer cancel()
	leader := s.Leader()
	switch leader {
	case "":
		return CommitNotice{}, errors.New("no leader is known")
	case s.cfg.ID:
		notice, err := s.leaderReadIndex(ctx)
		if err == nil {
			s.commits.add(notice)
		}
		return notice, err
	}
	callCtx, stop := withDone(ctx, s.leaderChanged())
	defer stop()
	var reply ReadIndexReply
	if err := s.call(callCtx, leader, "ReadIndex", &struct{}{}, &reply); err != nil {
		return CommitNotice{}, fmt.Errorf("ask the leader: %w", err)
	}
	if reply.Refused != "" {
		return CommitNotice{}, errors.New(reply.Refused)
	}
	if reply.Commit.DiskFull {
		s.outcomes.doubt()
	}
	s.follow(ctx, reply.Commit)
	return reply.Commit, nil
}

// snapshotIndex returns the index of Raft's last snapshot, taken here or received.
func (s *Store) snapshotIndex() uint64 {
	index, err := strconv.ParseUint(s.raft.Stats()["last_snapshot_index"], 10, 64)
	if err != nil {
		return 0 // Raft writes a number there
	}
	return index
}

// leaderReadIndex returns the read index on the leader: its commit index, provided that it was still the leader after
// the read began. That is proven when a majority of the voters is still in its term. (Raft's VerifyLeader would also
// count non-voters, and responses to earlier requests.)
//
// The applied index would not do: an entry is visible before that index advances, and followers may apply it first.
func (s *Store) leaderReadIndex(ctx context.Context) (CommitNotice, error) {
	term := s.raft.CurrentTerm()
	if !s.leads(term) {
		return CommitNotice{}, errNotLeader
	}
	if s.fsm.state.View().Term() != term {
		// The commit index may not cover all entries of earlier terms yet.
		return CommitNotice{}, errors.New("the leader is new and not ready yet")
	}
	// A command of this term is applied, so the entry at the index is of this term, and is not Raft's no-op. Entries
	// that this member's disk is still writing are visible nowhere, and must not be announced; see aheadLog.
	index := min(s.raft.CommitIndex(), s.ahead.safe())
	notice := CommitNotice{Leader: s.cfg.ID, Term: term, Index: index, EntryTerm: term, Silent: s.silent(), RoundTrip: s.RoundTrip()}
	notice.DiskFull = s.reserve.full()
	if err := s.confirmTerm(ctx, term); err != nil {
		return CommitNotice{}, err
	}
	return notice, nil
}

// confirmTerm blocks until a majority of the voters, which includes this member, has said that it is in term.
func (s *Store) confirmTerm(ctx context.Context, term uint64) error {
	return s.confirmTermBy(ctx, term, s.voters())
}

// confirmTermBy does the same with the given voters, of which this member is one.
func (s *Store) confirmTermBy(ctx context.Context, term uint64, voters []string) error {
	if others, need := raftguard.Confirmers(s.cfg.ID, voters); need > 0 {
		if err := s.askTerms(ctx, others, term, need); err != nil {
			return err
		}
	}
	if !s.leads(term) {
		return errNotLeader
	}
	return nil
}

// askTerms blocks until as many of the members in ids as needed have said that they are in term.
func (s *Store) askTerms(ctx context.Context, ids []string, term uint64, need int) error {
	ctx, cancel := context.WithCancel(ctx)
	answers := make(chan bool, len(ids))
	for _, id := range ids {
		s.spawn(func() {
			var reply TermReply
			err := s.call(ctx, id, "Term", &struct{}{}, &reply)
			answers <- err == nil && reply.Term == term
		})
	}
	defer cancel()
	agree := 0
	for range ids {
		select {
		case ok := <-answers:
			if ok {
				agree++
			}
			if agree >= need {
				return nil
			}
		case <-ctx.Done():
			return errors.New("a majority of the voters did not respond to the leader in time")
		}
	}
	return errors.New("a majority of the voters does not follow this leader")
}

// leads reports whether this member leads in term, by what its own Raft knows.
func (s *Store) leads(term uint64) bool {
	return s.raft.State() == raft.Leader && s.raft.CurrentTerm() == term
}

// learn tells Raft on this member what the leader has committed, so that the local database need not wait for the next
// round of replication.
func (s *Store) learn(ctx context.Context, n CommitNotice) error {
	if n.Leader == s.cfg.ID || n.Index == 0 || s.fsm.applied.Load() >= n.Index {
		return nil
	}
	if s.raft.LastIndex() < n.Index {
		return nil // the entry itself is still on its way, and the commit comes with what follows
	}
	if s.raft.CommitIndex() < n.Index {
		if err := s.transport.inject(ctx, n); err != nil {
			return err
		}
	}
	return nil
}
