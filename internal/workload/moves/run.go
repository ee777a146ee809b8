package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

const (
	// retryInterval is the delay before a failed step is repeated.
	retryInterval = 2 * time.Second
	// stepTimeout bounds a step, which may delete large volumes.
	stepTimeout = 30 * time.Minute
	// purgeWait is how long a cleanup waits for the space of its leftovers. Larger ones are deleted after the move has ended.
	purgeWait = 30 * time.Millisecond
	// queuedPurges is how many deletions of temporary volumes may wait for Run.
	queuedPurges = 16
	// warningDelay is how long a cleanup may fail before it raises a warning.
	warningDelay = 20 * time.Second
)

// A step is what a member does for a move that no request of it is working on.
type step string

const (
	stepNone    step = ""
	stepAbort   step = "abort"    // its request has ended, or its source is offline
	stepCleanUp step = "clean up" // delete the leftovers, and report that
	stepUnmark  step = "unmark"   // delete the departure mark of a move that a recovery has dropped
)

// plan returns a member's next step for a move, which is nil if there is no such row. The instance's runner completes a move
// in the phase MoveStarting.
func plan(m *state.Move, member string, sourceOnline bool) step {
	switch {
	case m == nil:
		return stepUnmark
	case !m.Awaits(member), m.Phase == state.MoveStarting:
		return stepNone
	case m.Phase != state.MoveCopying:
		return stepCleanUp
	case member == m.Source || !sourceOnline:
		return stepAbort
	}
	return stepNone
}

func (s *Service) plan(view *state.View, id string) (*state.Move, step) {
	m, ok := view.Move(id)
	return m, plan(m, s.cfg.Store.ID(), ok && isOnline(view, m.Source))
}

// Run aborts interrupted moves and deletes the leftovers of ended ones, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	var purging sync.WaitGroup
	defer purging.Wait()
	purging.Go(func() { s.runPurges(ctx) })

	jobs := controller.NewQueue(s.cfg.Log, "cannot end a move; retrying", s.wake)
	defer jobs.Wait()
	loop := controller.Loop{Watch: controller.Entities, Wake: s.wake}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		ids := s.cfg.Departures.byMove.IDs()
		for _, m := range pass.View.Moves() {
			ids = append(ids, m.ID)
		}
		for _, id := range ids {
			if _, next := s.plan(pass.View.View, id); next == stepNone || s.driven.Get(id) {
				continue
			}
			job := controller.Job{Kind: "move", ID: id}
			jobs.Want(ctx, pass, job, nil, func(ctx context.Context) (time.Time, error) { return s.reconcile(ctx, jobs, job) })
		}
		jobs.Prune()
		return nil
	})
}

// runPurges runs the deletions of purgeLater concurrently, until ctx ends.
func (s *Service) runPurges(ctx context.Context) {
	var purging sync.WaitGroup
	defer purging.Wait()
	for {
		select {
		case purge := <-s.purges:
			purging.Go(purge)
		case <-ctx.Done():
			return
		}
	}
}

// purgeLater is a storage.Deferrer.
func (s *Service) purgeLater(purge func()) {
	select {
	case s.purges <- purge:
	default:
		purge()
	}
}

// reconcile runs the next step of the move of a job, and returns when to retry it.
func (s *Service) reconcile(ctx context.Context, jobs *controller.Queue, job controller.Job) (retry time.Time, err error) {
	next, err := s.execute(ctx, job.ID)
	switch {
	case err == nil:
		return time.Time{}, nil
	case next == stepNone: // as a success, it would restart the delay of the warning
		return time.Now().Add(retryInterval), fmt.Errorf("read the move: %w", err)
	case next == stepCleanUp && jobs.TryingFor(job) >= warningDelay:
		s.warn(ctx, job.ID, err)
	}
	return time.Now().Add(retryInterval), fmt.Errorf("%s: %w", next, err)
}

// execute plans a step from a linearizable read, and carries it out.
func (s *Service) execute(ctx context.Context, id string) (step, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return stepNone, err
	}
	m, next := s.plan(view.View, id)
	switch next {
	case stepAbort:
		err = s.cfg.Propose(ctx, state.KindMoveAbort, state.MoveAbort{ID: id, Failure: "The move was interrupted on its source"}, nil)
	case stepCleanUp:
		err = s.cleanUp(ctx, view.View, m)
	case stepUnmark:
		err = s.cfg.Departures.set(id, nil)
	}
	return next, err
}

func (s *Service) cleanUp(ctx context.Context, view *state.View, m *state.Move) error {
	defer s.writing.Lock(m.ID)()
	s.releaseRetention(m.ID)
	if err := s.cfg.Failpoint.At(PointEnded); err != nil {
		return err
	}
	member := s.cfg.Store.ID()
	for _, v := range m.Volumes {
		var err error
		if v.From.Root == "" {
			err = s.cfg.RecordVolume(view, v.Parent)
		} else if m.Source != m.Target && len(m.Leftovers(member)) > 0 {
			err = s.cfg.Instances.RemoveDeparted(ctx, v.Parent)
		}
		if err != nil {
			return err
		}
	}
	if err := s.seedReplica(ctx, m, member); err != nil {
		return err
	}
	checkpointsErr := s.deleteCheckpoints(ctx, m, member)
	purged, err := s.discardLeftovers(ctx, m, member)
	defer func() { <-purged }()
	if err := errors.Join(checkpointsErr, err); err != nil {
		return err
	}
	select {
	case <-purged:
	case <-time.After(purgeWait):
	}
	if err := s.cfg.Departures.set(m.ID, nil); err != nil {
		return err
	}
	if err := s.cfg.Failpoint.At(PointCleaned); err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindMoveClean, state.MoveClean{ID: m.ID, MemberID: member}, nil)
}

// deleteCheckpoints continues past a pool that has failed. So does discardLeftovers.
func (s *Service) deleteCheckpoints(ctx context.Context, m *state.Move, member string) (failure error) {
	for n, v := range m.Volumes {
		for _, end := range [][2]string{{m.Source, v.From.Pool}, {m.Target, v.To.Pool}} {
			if end[0] != member || !streams(m, v) {
				continue
			}
			pool, err := s.cfg.Pool(end[1])
			if err == nil {
				err = s.cfg.Storage.DeleteCheckpoints(ctx, pool, chain(m, n), 0)
			}
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// discardLeftovers removes a member's leftovers from their places. purged is closed when their space is free, also after an error.
func (s *Service) discardLeftovers(ctx context.Context, m *state.Move, member string) (purged chan struct{}, failure error) {
	var purges []func()
	purged = make(chan struct{})
	defer func() {
		go func() {
			defer close(purged)
			for _, purge := range purges {
				purge()
			}
		}()
	}()
	leftovers := m.Leftovers(member)
	if m.Phase == state.MoveDone && len(leftovers) > 0 && slices.ContainsFunc(m.Volumes, func(v state.MovedVolume) bool { return s.cfg.SnapshotsInUse(v.Parent) }) {
		return purged, errors.New("a copy or an export is still reading its snapshots")
	}
	for _, l := range leftovers {
		pool, err := s.cfg.Pool(l.Place.Pool)
		if err != nil {
			failure = cmp.Or(failure, err)
			continue
		}
		var volumes []storage.Volume
		if l.Volume {
			volumes = append(volumes, volumeAt(l.Place, l.ContentType, nil))
		}
		for _, id := range slices.Backward(l.Snapshots) {
			volumes = append(volumes, storage.SnapshotVolume(id))
		}
		for _, v := range volumes {
			purge, err := s.cfg.Storage.DiscardVolume(ctx, pool, v)
			purges = append(purges, purge)
			if err != nil {
				failure = cmp.Or(failure, err)
				break
			}
		}
	}
	return purged, failure
}
