package replication

import (
	"context"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// RoundPath is where an owner posts a RoundCall, for Service.Receive.
const RoundPath = "/internal/replication/round"

const (
	// batchDelay is how long a result waits for others to share its commit, and maxBatch how many do.
	batchDelay = 250 * time.Millisecond
	maxBatch   = 64
)

// A RoundCall announces a round.
type RoundCall struct {
	Instance string                `json:"instance"`
	Epoch    uint64                `json:"epoch"`
	Kind     RoundKind             `json:"kind,omitempty"`
	Content  *state.ReplicaContent `json:"content"`
	// Memory is that of the state.ReplicaRound.
	Memory int64 `json:"memory,omitempty"`
}

// Receive is the holder's end of a round. It closes conn and, unless the round is a seed, commits it and deletes the earlier ones.
func (s *Service) Receive(ctx context.Context, call RoundCall, conn io.ReadWriteCloser) error {
	ctx, unlock, err := s.locks.lockForRound(ctx, call.Instance)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer unlock()
	r, in, err := s.incoming(ctx, call)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	capturedAt := s.cfg.Now() // the owner captures the volumes only after this end has spoken
	begun := time.Now()
	result, err := s.cfg.Storage.Receive(ctx, conn, in)
	s.recordReceived(ctx, r.Instance, err, time.Since(begun))
	if err != nil || call.Kind == roundSeed {
		return err
	}
	if err := s.cfg.Failpoint.At(PointReceived); err != nil {
		return err
	}
	round := &state.ReplicaRound{Number: result.Number, CapturedAt: capturedAt, Content: received(call.Content, in, result)}
	if r.Last != nil && r.Last.Content.Equal(round.Content) {
		round.Content = nil
	}
	round.Memory = call.Memory
	if call.Memory == 0 && r.Last != nil { // a stopped container will need as much as before
		round.Memory = r.Last.Memory
	}
	outcome := state.RoundResult{Instance: r.Instance, Epoch: r.Epoch, Rounds: r.Rounds, Round: round, Interim: call.Kind == roundInterim}
	if err := s.report(ctx, outcome); err != nil {
		return err
	}
	// The result may have been ignored. No other can be accepted after it, because this member proposes them under the lock.
	now, ok := s.cfg.Store.Local().Replication(r.Instance)
	if !ok || now.Last == nil || now.Rounds == r.Rounds || now.Last.Number != result.Number || isRepetition(r, result) {
		return nil
	}
	if err := s.cfg.Failpoint.At(PointCommitted); err != nil {
		return err
	}
	for _, target := range in.Targets {
		if err := s.cfg.Storage.DeleteCheckpoints(ctx, target.Pool, target.Chain, result.Number); err != nil {
			return err
		}
	}
	return nil
}

func errOutdated() error {
	return api.Errorf(api.Conflict, "The replication has changed during the round").WithHint("try again")
}

// incoming checks a round against a linearizable read.
func (s *Service) incoming(ctx context.Context, call RoundCall) (*state.Replication, storage.Incoming, error) {
	in := storage.Incoming{Checkpoint: true}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, in, err
	}
	r, ok := view.Replication(call.Instance)
	if ok {
		r, ok = call.Kind.rowFor(view.View, r)
	}
	if !ok || r.Epoch != call.Epoch || r.Receiver() != s.cfg.Store.ID() || call.Content == nil {
		return nil, in, errOutdated()
	}
	if err := view.CheckRound(r); err != nil {
		return nil, in, err
	}
	for _, v := range call.Content.Volumes {
		target := storage.Target{Chain: state.ReplicaChain(r.Instance, v.Parent), Snapshots: map[string]string{}}
		target.Volume, ok = volumeOf(view.View, v.Parent)
		if !ok || !r.Covers(v.Parent, v.Pool) {
			return nil, in, errOutdated()
		}
		if target.Pool, err = s.cfg.Pool(v.Pool); err != nil {
			return nil, in, err
		}
		for _, id := range v.Snapshots {
			if _, exists := view.Snapshot(id); exists { // otherwise its cleanup may be over
				target.Snapshots[id] = id
			}
		}
		in.Targets = append(in.Targets, target)
	}
	return r, in, nil
}

// received returns the content of a round without the snapshots that have not arrived.
func received(announced *state.ReplicaContent, in storage.Incoming, result storage.Round) *state.ReplicaContent {
	content := *announced
	content.Volumes = slices.Clone(content.Volumes)
	for n, v := range content.Volumes {
		content.Volumes[n].Snapshots = slices.DeleteFunc(slices.Clone(v.Snapshots), func(id string) bool {
			return in.Targets[n].Snapshots[id] == "" || slices.Contains(result.Missing, id)
		})
	}
	return &content
}

// A report is a result that waits for its commit.
type report struct {
	result state.RoundResult
	done   chan error
}

// report commits a result together with others. It blocks until that is applied here.
func (s *Replicas) report(ctx context.Context, result state.RoundResult) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	r := report{result, make(chan error, 1)}
	select {
	case s.reports <- r:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// commitReports proposes the results in batches, until ctx ends.
func (s *Service) commitReports(ctx context.Context) {
	for ctx.Err() == nil {
		batch := s.collect(ctx)
		body := state.ReplicaReport{Results: collect.Map(batch, func(r report) state.RoundResult { return r.result })}
		bounded, cancel := context.WithTimeout(ctx, commitTimeout)
		err := bounded.Err()
		if err == nil {
			err = s.cfg.Propose(bounded, state.KindReplicaReport, body, nil)
		}
		cancel()
		for _, r := range batch {
			r.done <- err
		}
	}
}

// collect waits for a result, and for those that follow within batchDelay. One with a content, which may be large, ends the batch.
func (s *Service) collect(ctx context.Context) (batch []report) {
	var full <-chan time.Time
	for len(batch) < maxBatch {
		select {
		case r := <-s.reports:
			batch = append(batch, r)
			if r.result.Round != nil && r.result.Round.Content != nil {
				return batch
			} else if full == nil {
				full = time.After(batchDelay)
			}
		case <-full:
			return batch
		case <-ctx.Done():
			return batch
		}
	}
	return batch
}
