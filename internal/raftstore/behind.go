package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/wait"
)

// A member is behind while it knows of a committed entry that it has not applied, usually because its disk is slow. The
// cluster has a quorum and may have acknowledged any change, so such a member must wait and must not work offline.

const (
	// promptApply is how long a healthy follower may take to apply a committed entry.
	promptApply = 100 * time.Millisecond
	// recheckInterval is how often a long wait for the local database checks whether it can still succeed.
	recheckInterval = 50 * time.Millisecond
)

// ErrNotApplied is in the error of a Propose whose command is committed, but not applied on this member yet. The reason of
// that error is api.OutcomeUnknown, because the request that made the proposal cannot continue.
var ErrNotApplied = errors.New("committed, but not applied on this member")

// knownCommits has the newest entries that this member knows to be committed.
type knownCommits struct {
	mu sync.Mutex
	// newest is from any message of a leader, the last of which arrived at heard.
	newest CommitNotice
	heard  time.Time
	// own is the newest change that this member has proposed.
	own CommitNotice
}

func (k *knownCommits) add(n CommitNotice) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.heard = time.Now()
	if n.Index > k.newest.Index {
		k.newest = n
	}
}

func (k *knownCommits) addOwn(n CommitNotice) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if n.Index > k.own.Index {
		k.own = n
	}
}

func (k *knownCommits) get() (newest, own CommitNotice, heard time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.newest, k.own, k.heard
}

// hasApplied reports whether the tables hold the entry at index. A snapshot does not say at which index its last
// configuration was, so the applied index alone does not tell.
func (s *Store) hasApplied(index uint64) bool {
	return s.fsm.applied.Load() >= index || s.snapshotIndex() >= index
}

// isBehind reports whether this member lacks a committed entry, and can expect to receive it. Without a quorum it cannot.
func (s *Store) isBehind() bool {
	newest, _, heard := s.commits.get()
	return !s.hasApplied(newest.Index) && !s.isPartitioned() && time.Since(heard) < 2*s.cfg.Timing.CatchUp
}

// isPartitioned reports whether a majority of the voters did not answer the last probe round.
func (s *Store) isPartitioned() bool {
	q, asked := s.lostQuorum()
	return asked && q.lost()
}

// catchUp blocks until the local database has applied the entry that n says is committed, or ctx ends. The entry may
// still be on its way, so catchUp repeatedly tells Raft that it is committed.
func (s *Store) catchUp(ctx context.Context, n CommitNotice) error {
	changed := s.leaderChanged()
	for pause := 3 * time.Millisecond; s.fsm.applied.Load() < n.Index; pause = min(pause+time.Millisecond, recheckInterval) {
		select {
		case <-changed:
			// What a former leader said is still true. But Raft would take the repetition for a message from a
			// leader, and this member would not vote for the next one.
		default:
			_ = s.learn(ctx, n) // the wait below fails for the same reasons
		}
		short, cancel := context.WithTimeout(ctx, pause)
		err := s.fsm.wait(short, n.Index)
		cancel()
		if err == nil || s.hasApplied(n.Index) {
			return nil
		}
		if ctx.Err() != nil || errors.Is(err, errStopped) {
			return err
		}
	}
	return nil
}

// follow records a leader's notice, and waits for its entry for as long as a healthy follower needs.
func (s *Store) follow(ctx context.Context, n CommitNotice) {
	s.commits.add(n)
	s.learnSilence(n)
	s.roundTrips.learn(n.RoundTrip)
	ctx, cancel := context.WithTimeout(ctx, promptApply)
	defer cancel()
	_ = s.catchUp(ctx, n) // a caller that needs the entry continues with awaitApplied
}

// awaitApplied is catchUp that also fails once the entry cannot be expected: this member is excluded, has lost the quorum,
// or has had a full disk for Timing.Call. Its error says why the entry is missing.
func (s *Store) awaitApplied(ctx context.Context, n CommitNotice) error {
	if s.fsm.applied.Load() >= n.Index {
		return nil
	}
	start := time.Now()
	waiting, cancel := contextUntil(ctx, recheckInterval, func() bool {
		return s.excluded() != nil || s.isPartitioned() || s.reserve.full() && time.Since(start) >= s.cfg.Timing.Call
	})
	defer cancel()
	switch err := s.catchUp(waiting, n); {
	case err == nil, errors.Is(err, errStopped):
		return err
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case s.excluded() != nil, s.isPartitioned():
		return s.noQuorum("no leader is known")
	case s.reserve.full():
		return s.behindOnFullDisk()
	}
	return s.errBehind()
}

// applyWithoutLeader makes Raft apply the entries in its log that this member knows to be committed, and reports whether there
// were any. It is for a member whose leader has gone while its disk was still writing them. Raft takes the notice for a sign
// of that leader, so it must not be called while an election could succeed.
func (s *Store) applyWithoutLeader() bool {
	newest, own, _ := s.commits.get()
	for _, n := range []CommitNotice{newest, own} {
		var entry raft.Log
		if n.Leader == s.cfg.ID || n.Term != s.raft.CurrentTerm() || n.Index <= s.raft.CommitIndex() || s.hasApplied(n.Index) {
			continue
		}
		if s.ahead.GetLog(n.Index, &entry) == nil && entry.Term == n.EntryTerm {
			ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.Call)
			err := s.catchUp(ctx, n)
			cancel()
			return err == nil
		}
	}
	return false
}

// errBehind returns the error of a call that has waited for the local database in vain.
func (s *Store) errBehind() *api.Error {
	newest, _, _ := s.commits.get()
	return api.Errorf(api.MemberBehind, "Member %q is behind the cluster: it has applied the log up to entry %d of %d",
		s.NameOf(s.cfg.ID), s.Applied(), newest.Index)
}

// behindOnFullDisk is the error of a read on a follower that cannot store the leader's entries. It cannot record a deletion
// either, so the hint names a command that needs no local database.
func (s *Store) behindOnFullDisk() *api.Error {
	return s.diskFull().WithHint("this member cannot replicate until it has free space; on its host, delete files of an instance with " +
		"incus file delete INSTANCE/PATH, then try again")
}

// notApplied is the error that carries ErrNotApplied.
type notApplied struct{ shown *api.Error }

func (e notApplied) Error() string   { return e.shown.Error() }
func (e notApplied) Unwrap() []error { return []error{e.shown, ErrNotApplied} }

// errNotApplied returns the error of a proposal that is committed, and that cause has kept from being applied here.
func (s *Store) errNotApplied(cause error) error {
	why := api.AsError(cause).Message
	if errors.Is(cause, api.DiskFull) {
		why = "its disk is full"
	}
	message := fmt.Sprintf("The cluster has recorded a change for this request, but member %q has not applied it: %s",
		s.NameOf(s.cfg.ID), why)
	return notApplied{api.Errorf(api.OutcomeUnknown, "%s", message).
		WithHint("check the result through another member before you retry; see incus cluster doctor")}
}

// contextUntil returns a context that also ends when done returns true. done is first called after delay, and then every
// recheckInterval.
func contextUntil(ctx context.Context, delay time.Duration, done func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(delay, func() {
		defer cancel()
		for !done() {
			if !wait.Sleep(ctx, recheckInterval) {
				return
			}
		}
	})
	return ctx, func() {
		timer.Stop()
		cancel()
	}
}
