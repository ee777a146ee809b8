package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/state"
)

// A View is the result of a read: the tables at one index, and who led at that time.
type View struct {
	*state.View
	// Leader is the leader's member ID, "" if none is known.
	Leader string
	// Stale is nil for a linearizable view, and says why it is not.
	Stale *Stale
	// Silent says for how long each silent member has not answered the leader, by member ID. Only Read and
	// ReadOrStale set it.
	Silent map[string]time.Duration
	// SplitBrain has the IDs of the members recently seen in another cluster that was recovered independently from
	// the same origin. Only ReadOrStale sets it.
	SplitBrain map[string]bool
}

// Stale says why a view shows only what this member last knew.
type Stale struct {
	Reason api.Reason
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

// Local returns the local replica as it is. It may be behind, and does not block.
func (s *Store) Local() *View {
	return &View{View: s.fsm.state.View(), Leader: s.Leader()}
}

// Read returns a linearizable view: it has every command that was acknowledged on any member before Read was called.
// It blocks for about one exchange of messages, which all reads waiting at that moment share. Without a leader it
// fails with api.NoQuorum when ctx ends, and within a second if there has been no leader for Timing.GiveUp. A follower
// that lags because its disk is full fails with api.DiskFull after Timing.Call.
func (s *Store) Read(ctx context.Context) (*View, error) {
	notice, err := s.readIndex(ctx)
	if err != nil {
		return nil, err
	}
	return &View{View: s.fsm.state.View(), Leader: notice.Leader, Silent: notice.Silent}, nil
}

// Basis returns a view from which a command can be prepared. The view need not be the latest, because Apply judges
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

// ReadOrStale is like Read, but for data about the cluster itself, which must be available without a quorum. If Read
// does not succeed within Timing.StaleAfter, ReadOrStale returns the local replica, with Stale set.
func (s *Store) ReadOrStale(ctx context.Context) (*View, error) {
	if s.excluded() != nil {
		return s.staleView(time.Time{}), nil
	}
	if lost, since := s.leaderLost(); lost && time.Since(since) > s.cfg.Timing.StaleAfter {
		return s.staleView(since), nil // the leader has been gone for a while: do not wait again
	}
	short, cancel := context.WithTimeout(ctx, s.cfg.Timing.StaleAfter)
	defer cancel()
	v, err := s.Read(short)
	if err == nil {
		v.SplitBrain = s.splitBrain.list()
		return v, nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	_, since := s.leaderLost()
	return s.staleView(since), nil
}

func (s *Store) staleView(since time.Time) *View {
	v := s.fsm.state.View()
	if r, removed := s.Removal(); removed {
		return &View{View: v, Stale: &Stale{Reason: api.MemberRemoved, Index: v.Index(), Since: r.At}}
	}
	stale := &Stale{Reason: api.NoQuorum, Index: v.Index(), Since: since, Silent: s.roll.get()}
	if out := s.fenceReason.Load(); out != nil {
		stale.Reason, stale.Message, stale.Silent = out.Reason, out.Message, nil
	} else if q, ok := s.lostQuorum(); ok {
		stale.Quorum = &q
	}
	return &View{View: v, Stale: stale, SplitBrain: s.splitBrain.list()}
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
	if q, ok := s.lostQuorum(); ok {
		why = q.describe(view)
	}
	return api.Errorf(api.NoQuorum, "No quorum: %s", why)
}

// A readRound is one confirmation of the read index. All reads that wait for it share it.
type readRound struct {
	done   chan struct{}
	notice CommitNotice
	err    error
}

// readIndex blocks until this replica has applied an index that was current after readIndex was called.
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
		if errors.Is(err, errBehind) && errors.Is(err, context.DeadlineExceeded) && s.reserve.full() {
			return CommitNotice{}, s.behindOnFullDisk()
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
			return CommitNotice{}, s.noQuorum(why.Error())
		case <-s.closed:
			return CommitNotice{}, errStopped
		}
	}
}

// joinRound waits for a round that has not begun yet. A round that is under way does not count, because it may have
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

// errBehind marks the failure of a follower that has the read index, but has not applied it.
var errBehind = errors.New("catch up with the leader")

// confirm finds the read index and waits until this replica has applied it.
func (s *Store) confirm(ctx context.Context) (CommitNotice, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Call)
	defer cancel()
	leader := s.Leader()
	switch leader {
	case "":
		return CommitNotice{}, errors.New("no leader is known")
	case s.cfg.ID:
		notice, err := s.leaderReadIndex(ctx)
		if err != nil {
			return CommitNotice{}, err
		}
		return notice, s.fsm.wait(ctx, notice.Index)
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
	if err := s.catchUp(ctx, reply.Commit); err != nil {
		return CommitNotice{}, fmt.Errorf("%w: %w", errBehind, err)
	}
	s.caughtUp.Store(true)
	return reply.Commit, nil
}

// catchUp blocks until this replica has applied the entry that n says is committed. The entry may still be on its
// way, so catchUp repeatedly tells Raft that it is committed.
func (s *Store) catchUp(ctx context.Context, n CommitNotice) error {
	const again = 3 * time.Millisecond
	s.learnSilence(n)
	changed := s.leaderChanged()
	for {
		select {
		case <-changed:
			// What a former leader said is still true. But Raft would take the repetition for a message from a
			// leader, and this member would not vote for the next one.
			return errors.New("the leader changed")
		default:
		}
		if err := s.learn(ctx, n); err != nil {
			return err
		}
		short, cancel := context.WithTimeout(ctx, again)
		err := s.fsm.wait(short, n.Index)
		cancel()
		if err == nil || ctx.Err() != nil || errors.Is(err, errStopped) {
			return err
		}
		if s.snapshotIndex() >= n.Index {
			return nil // the entry came with a snapshot, which does not say at which index the last configuration was
		}
	}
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
	notice := CommitNotice{Leader: s.cfg.ID, Term: term, Index: index, EntryTerm: term, Silent: s.silent()}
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
	others := slices.DeleteFunc(slices.Clone(voters), func(id string) bool { return id == s.cfg.ID })
	need := len(voters) / 2 // besides this member, which leads and so has a vote
	if need > 0 {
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

// learn tells Raft on this member what the leader has committed, so that this replica need not wait for the next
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

// behindOnFullDisk is the error of a read on a follower that cannot store the leader's entries. It cannot record a deletion
// either, so the hint names a command that needs no replica.
func (s *Store) behindOnFullDisk() *api.Error {
	return s.diskFull().WithHint("this member cannot replicate until it has free space; on its host, delete files of an instance with " +
		"incus file delete INSTANCE/PATH, then try again")
}
