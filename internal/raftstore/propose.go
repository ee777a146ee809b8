package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/state"
)

const (
	// maxBatch bounds the number of commands in one entry, and maxBatchBytes their size.
	maxBatch      = 256
	maxBatchBytes = 1 << 20
	// maxCommand bounds one command's body.
	maxCommand = state.MaxCommand
	// largeCommand is the size in bytes above which a command goes to the leader on a connection of its own.
	largeCommand = 64 << 10
	// retryPause is the wait before a call tries again to reach a leader.
	retryPause = 20 * time.Millisecond
)

// A proposal is a command that waits for its entry to be applied.
type proposal struct {
	cmd  state.Command
	done chan ProposeReply // buffered
}

// Propose brings cmd to the leader and blocks until it is applied on this member: after a success, every view of this
// member has the change. It may be called on any member. A refusal is returned both in the result and as the error.
//
// If the command is committed, but this member cannot apply it before ctx ends or within Timing.CatchUp, Propose fails
// with ErrNotApplied. The exception is a command that has removed this member, whose entry may never arrive.
//
// If no leader took the command, Propose fails with api.NoQuorum, and nothing was changed. It does so when ctx ends,
// or within a second if there has been no leader for Timing.GiveUp.
//
// If a leader may have taken the command but no answer came, Propose fails with api.OutcomeUnknown. The change may
// have been made, or may still be made. Only a command with the same Request may then be proposed again, and only for as long
// as the tables retain that ID. The retries within one call never take effect twice.
func (s *Store) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	if len(cmd.Body) > maxCommand {
		return state.Result{}, api.Errorf(api.TooLarge, "a change of %d bytes is too large, the limit is %d", len(cmd.Body), maxCommand)
	}
	if err := s.checkVersions(ctx, &cmd); err != nil {
		return state.Result{}, err
	}
	cmd.Origin = s.cfg.ID
	cmd.Since = s.fsm.state.View().NextRequest()
	defer s.outcomes.watch().Stop()
	start := time.Now()
	var maybe bool
	var last string
	for {
		if err := s.excluded(); err != nil && !maybe {
			return state.Result{}, err
		} else if err != nil {
			return state.Result{}, s.undecided(ctx, true, err.Error())
		}
		changed := s.leaderChanged()
		reply := s.offer(ctx, cmd, changed)
		maybe = maybe || reply.Maybe
		if next := reply.Result.NextRequest; next != 0 && !maybe { // this member's view is too old, and no attempt is undecided
			cmd.Since = next
			reply.Refused = "this member is far behind the leader"
		}
		if reply.Refused == "" {
			if s.cfg.OnCommit != nil && reply.Commit.Index != 0 {
				s.cfg.OnCommit(time.Since(start))
			}
			unapplied := s.awaitOwn(ctx, cmd.Kind, reply)
			s.outcomes.observe(cmd.Kind, reply.Commit.Index != 0 && unapplied == nil)
			if reply.Result.Err != nil {
				// A full disk refuses a command before the log, so it says nothing about an earlier attempt.
				if maybe && reply.Result.Err.Reason == api.DiskFull {
					return state.Result{}, s.undecided(ctx, true, "the leader's disk is full")
				}
				// A leader of the last release cannot decode every command of this one.
				if reason := reply.Result.Err.Reason; reason == api.StoreDamaged || reason == api.StoreTooNew {
					if err := state.Check(&cmd, s.fsm.state.View()); err != nil {
						return reply.Result, err
					}
				}
				return reply.Result, reply.Result.Err
			}
			if unapplied == nil && s.cfg.SyncCommitHint != nil && decidesStarts(cmd.Kind) {
				s.cfg.SyncCommitHint(s.Applied())
			}
			return reply.Result, unapplied
		}
		last = reply.Refused
		if s.givenUp(start) {
			return state.Result{}, s.undecided(ctx, maybe, last)
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
			return state.Result{}, s.undecided(ctx, maybe, last)
		case <-s.closed:
			return state.Result{}, s.undecided(ctx, maybe, "the store is closed")
		}
	}
}

// checkVersions refuses a command that a member with an older build does not support. The leader checks that too, but an
// older leader accepts whatever it can decode, such as a new configuration key.
func (s *Store) checkVersions(ctx context.Context, cmd *state.Command) error {
	view := s.fsm.state.View()
	if view.CommandVersion() >= state.CommandVersion || !errors.Is(state.Check(cmd, view), api.UpgradeUnfinished) {
		return nil
	}
	current, err := s.Read(ctx) // the upgrade may have just finished
	if err != nil {
		return err
	}
	return state.Check(cmd, current.View)
}

// decidesStarts reports whether a kind of command changes whether, or with which settings, a container is started.
func decidesStarts(kind string) bool {
	return strings.HasPrefix(kind, "instance.") && kind != state.KindInstanceCreate || strings.HasPrefix(kind, "profile.")
}

// awaitOwn waits until this member has applied the entry that has decided one of its commands. That includes a refusal,
// because the caller may look at the state that has caused it.
func (s *Store) awaitOwn(ctx context.Context, kind string, reply ProposeReply) error {
	n, accepted := reply.Commit, reply.Result.Err == nil
	if n.Index == 0 || n.Leader == s.cfg.ID || accepted && kind == state.KindMemberLeave {
		return nil
	}
	if accepted && kind != state.KindAuditRecord { // nothing is decided from the audit log
		s.commits.addOwn(n)
	}
	s.commits.add(n)
	s.learnSilence(n)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.CatchUp)
	defer cancel()
	err := s.awaitApplied(ctx, n)
	if err == nil || kind == state.KindMemberRemove && s.removed() {
		return nil
	}
	return s.errNotApplied(err)
}

func (s *Store) undecided(ctx context.Context, maybe bool, why string) error {
	s.outcomes.doubt()
	switch failed := s.failed.Load(); {
	case maybe && failed != nil:
		return api.Errorf(api.OutcomeUnknown, "Outcome unknown: this member stopped before the change was confirmed (%v)", *failed).
			WithHint("%s; then check whether the change was made", api.AsError(*failed).NextStep())
	case maybe && s.reserve.waiting.Load() > 0:
		return api.Errorf(api.OutcomeUnknown,
			"Outcome unknown: no space left on the disk that holds %s; the change may take effect when there is space", s.cfg.Dir).
			WithHint("free space on that disk; then check whether the change was made")
	case maybe:
		return api.Errorf(api.OutcomeUnknown, "Outcome unknown: the change was sent, and no answer came (%s)", why)
	case failed != nil:
		return *failed
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	return s.noQuorum(why)
}

// offer makes one attempt: on this member if it leads, otherwise by a call to the leader.
func (s *Store) offer(ctx context.Context, cmd state.Command, changed <-chan struct{}) ProposeReply {
	leader := s.Leader()
	switch leader {
	case "":
		return ProposeReply{Refused: "no leader is known"}
	case s.cfg.ID:
		return s.lead(ctx, cmd)
	}
	if err := ctx.Err(); err != nil { // the caller may be a loop of this member's former term; see cancelLoopsBefore
		return ProposeReply{Refused: err.Error()}
	}
	if err := s.cfg.reach(PointForward); err != nil {
		return ProposeReply{Refused: err.Error()}
	}
	ctx, cancel := withDone(ctx, changed)
	defer cancel()
	var reply ProposeReply
	if err := s.sendProposal(ctx, leader, &ProposeArgs{cmd}, &reply); err != nil {
		return ProposeReply{Refused: err.Error(), Maybe: !errors.Is(err, errUnreached)}
	}
	if err := s.cfg.reach(PointForwarded); err != nil {
		return ProposeReply{Refused: err.Error(), Maybe: true}
	}
	return reply
}

// sendProposal sends a command to the leader. A large one gets a connection of its own.
func (s *Store) sendProposal(ctx context.Context, leader string, args *ProposeArgs, reply *ProposeReply) error {
	if size := len(args.Command.Body); size > largeCommand {
		return s.callDedicated(ctx, leader, "Propose", args, reply, size)
	}
	return s.call(ctx, leader, "Propose", args, reply)
}

// withDone returns a context that also ends when done is closed. Its users pass a channel that is closed when the
// leader changes, since the answer of a former leader is not worth waiting for.
func withDone(ctx context.Context, done <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := make(chan struct{})
	go func() {
		select {
		case <-done:
			cancel()
		case <-stop:
		}
	}()
	return ctx, func() { close(stop); cancel() }
}

// lead takes a command as the leader and blocks until it is applied here.
func (s *Store) lead(ctx context.Context, cmd state.Command) ProposeReply {
	if !s.IsLeader() || s.excluded() != nil {
		return ProposeReply{Refused: errNotLeader.Error()}
	}
	if state.Offline(cmd.Kind) { // for local proposals and those of other members alike
		return ProposeReply{Result: state.Result{Err: api.Errorf(api.NotAuthorized, "%q is not allowed in a running cluster", cmd.Kind).
			WithHint("stop the servers; see incusd cluster --help, and incus admin cluster restore --help")}}
	}
	// An entry that this build cannot apply would stop every member, at every start.
	if err := state.Check(&cmd, s.fsm.state.View()); err != nil {
		return ProposeReply{Result: state.Result{Err: api.AsError(err)}}
	}
	s.writes.RLock()
	defer s.writes.RUnlock()
	if s.held != nil {
		return ProposeReply{Result: state.Result{Err: s.held}}
	}
	release, refusal := s.admit(&cmd)
	if refusal != nil {
		return ProposeReply{Result: state.Result{Err: refusal}}
	}
	defer release()
	p := &proposal{cmd: cmd, done: make(chan ProposeReply, 1)}
	select {
	case s.proposals <- p:
	case <-ctx.Done():
		return ProposeReply{Refused: ctx.Err().Error()}
	case <-s.closed:
		return ProposeReply{Refused: errStopped.Error()}
	}
	select {
	case reply := <-p.done:
		return reply
	case <-ctx.Done():
		return ProposeReply{Refused: ctx.Err().Error(), Maybe: true}
	case <-s.closed:
		return ProposeReply{Refused: errStopped.Error(), Maybe: true}
	}
}

// Hold makes this leader refuse all changes, with that reason, until release is called. It blocks until the changes
// in progress are answered. Everything that was acknowledged is in the tables by then.
func (s *Store) Hold(reason *api.Error) (release func()) {
	s.hold(reason)
	return func() { s.hold(nil) }
}

func (s *Store) hold(reason *api.Error) {
	s.writes.Lock()
	defer s.writes.Unlock()
	s.held = reason
}

// batchProposals combines proposals into entries. Proposals that arrive while an entry waits for its commit share the
// next entry. With two entries in flight, sixteen writers got a fifth less done: the same commands needed more entries, and so
// more syncs and messages.
func (s *Store) batchProposals() {
	var first *proposal // set in advance if it did not fit into the last entry
	for {
		if first == nil {
			select {
			case first = <-s.proposals:
			case <-s.closed:
				return
			}
		}
		s.queued.Store(true)
		release, err := s.locks.LockContext(s.ctx, lockAppend)
		if err != nil {
			return
		}
		var batch []*proposal
		batch, first = split(s.gather(first))
		s.queued.Store(first != nil)
		s.append(batch, release)
	}
}

// gather returns first with the proposals that are waiting at this moment.
func (s *Store) gather(first *proposal) []*proposal {
	batch := append(make([]*proposal, 0, 8), first)
	size := len(batch[0].cmd.Body)
	for len(batch) < maxBatch && size < maxBatchBytes {
		select {
		case p := <-s.proposals:
			batch = append(batch, p)
			size += len(p.cmd.Body)
		default:
			return batch
		}
	}
	return batch
}

// split keeps an entry below twice maxBatchBytes. If the last command is large, split returns it apart, for the next
// entry.
func split(batch []*proposal) ([]*proposal, *proposal) {
	last := len(batch) - 1
	if last > 0 && len(batch[last].cmd.Body) > maxBatchBytes {
		return batch[:last], batch[last]
	}
	return batch, nil
}

// append stamps the commands with the leader's clock, proposes their entry, and
// answers each when it is applied.
func (s *Store) append(batch []*proposal, release func()) {
	s.watchdog.waiting.Store(true)
	if err := s.cfg.reach(PointAppend); err != nil {
		defer release()
		answerAll(batch, ProposeReply{Refused: err.Error()})
		return
	}
	now, view := s.cfg.Now().UTC(), s.fsm.state.View()
	cmds := make([]state.Command, len(batch))
	for i, p := range batch {
		state.Fit(&p.cmd, view)
		p.cmd.Time = now
		cmds[i] = p.cmd
	}
	entry, err := state.EncodeEntry(cmds)
	if err != nil {
		defer release()
		s.watchdog.waiting.Store(false)
		answerAll(batch, ProposeReply{Result: state.Result{Err: api.Errorf(api.BadRequest, "encode the change: %v", err)}})
		return
	}
	s.transport.demandFor(cmds)
	future := s.raft.Apply(entry, s.cfg.Timing.Call)
	s.spawn(func() {
		defer release()
		s.answer(batch, future)
	})
}

func (s *Store) answer(batch []*proposal, future raft.ApplyFuture) {
	if err := s.await(s.ctx, future); err != nil {
		// Only these errors prove that the entry was never appended.
		never := errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout)
		answerAll(batch, ProposeReply{Refused: err.Error(), Maybe: !never})
		return
	}
	done, ok := future.Response().(applied)
	if !ok || len(done.results) != len(batch) {
		answerAll(batch, ProposeReply{Refused: fmt.Sprintf("the entry was not applied: %v", future.Response()), Maybe: true})
		return
	}
	s.watchdog.waiting.Store(false)
	// The entry's own term, not the current one: this member may have stopped leading.
	notice := CommitNotice{Leader: s.cfg.ID, Term: done.term, Index: future.Index(), EntryTerm: done.term, Silent: s.silent()}
	if !s.queued.Load() { // otherwise the next entry follows at once, and carries the commit index
		s.notifyPeers()
	}
	if err := s.cfg.reach(PointCommitted); err != nil {
		answerAll(batch, ProposeReply{Refused: err.Error(), Maybe: true})
		return
	}
	for i, p := range batch {
		p.done <- ProposeReply{Result: done.results[i], Commit: notice}
	}
}

func answerAll(batch []*proposal, reply ProposeReply) {
	for _, p := range batch {
		p.done <- reply
	}
}
