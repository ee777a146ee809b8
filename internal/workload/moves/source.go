package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

const (
	// maxPrecopyRounds bounds the rounds while the container runs. They end earlier when one has sent and compared less than
	// smallRound bytes, or no less than half as much as the one before.
	maxPrecopyRounds = 5
	smallRound       = 4 << 20
	// abortTimeout is how long a request tries to record an abort. Run does it later otherwise.
	abortTimeout = 30 * time.Second
	// startTimeout is how long a request waits for the target to start the container, or to roll back.
	startTimeout = 3 * time.Minute
	// cleanupWait is how long a request waits for the online members to delete the leftovers of a move.
	cleanupWait = time.Minute
)

// A Request is a move of an instance or a custom volume of this member.
type Request struct {
	// Begin is the command without its ID.
	Begin    state.MoveBegin
	By       *api.EventRequestor
	Progress func(text string)
	// Precopy sends the data once before Stop, so that only the changes follow it.
	Precopy bool
	// Stop, if set, is called before the last round. When it has returned, nothing may write to the root volume.
	Stop func(ctx context.Context) error
	// Arrive replaces Instances.Arrive if this member is also the target, because the caller holds the instance's lock.
	Arrive func(ctx context.Context, m *state.Move) error
}

// Move carries out a move until its outcome is recorded; see AwaitCleanup for the rest. The end of ctx aborts it unless it has
// switched. After an error the subject is on this member as before, or the error is api.OutcomeUnknown or api.NoQuorum.
func (s *Service) Move(ctx context.Context, req Request) error {
	req.Begin.ID = uuid.NewString()
	s.AwaitCleanup(ctx, req.Begin.Subject)
	s.cfg.Replicas.AwaitLeftovers(ctx, req.Begin.Subject, req.Begin.Target)
	if _, err := s.Check(ctx, req.Begin); err != nil {
		return err
	}
	defer s.drive(req.Begin.ID)()
	if err := s.cfg.Propose(ctx, state.KindMoveBegin, req.Begin, req.By); err != nil {
		return err // Run aborts a move that has begun all the same
	}
	m, ok := s.cfg.Store.Local().Move(req.Begin.ID)
	if !ok {
		return errEnded()
	}
	unlock, err := s.lockVolumes(ctx, m)
	defer unlock()
	for _, v := range m.Volumes { // a backup may have begun since Check
		err = cmp.Or(err, s.checkLeaving(m, v))
	}
	gate := &roundGate{replicas: s.cfg.Replicas, instance: m.Subject()}
	defer gate.open()
	if err == nil {
		err = s.suspectReplica(ctx, m, s.transfer(ctx, m, req, gate))
	}
	if err == nil {
		err = s.requestSwitch(ctx, m, req)
	}
	return s.conclude(ctx, m, err)
}

// drive keeps Run from aborting a move, and from cleaning up after it, until release is called.
func (s *Service) drive(id string) (release func()) {
	s.driven.Set(id, true)
	return func() {
		s.driven.Delete(id)
		s.wake.Notify()
	}
}

// lockVolumes ends the file sessions of the custom volumes, and waits for their other users. The row keeps out new ones.
func (s *Service) lockVolumes(ctx context.Context, m *state.Move) (unlock func(), err error) {
	var held []func()
	unlock = func() {
		for _, release := range held {
			release()
		}
	}
	for _, v := range m.Volumes {
		if v.From.Root != "" {
			continue
		}
		release, err := s.cfg.Locks.Lock(ctx, v.Parent, lock.Request{Mode: lock.Exclusive, Purpose: "move"})
		if err != nil {
			return unlock, err
		}
		held = append(held, release)
		if err := s.checkUnmounted(m, v); err != nil {
			return unlock, err
		}
	}
	return unlock, nil
}

// checkUnmounted rejects a custom volume that another container still has, although its configuration has lost the disk.
func (s *Service) checkUnmounted(m *state.Move, v state.MovedVolume) error {
	view := s.cfg.Store.Local().View
	volume, ok := view.Entity(v.Parent)
	if !ok {
		return errEnded()
	}
	users, err := s.cfg.Instances.VolumeUsers(view, volume)
	if slices.ContainsFunc(users, func(i *state.Instance) bool { return i.ID != m.Subject() }) {
		return api.Errorf(api.InUse, "The storage volume %q is still mounted in a running instance", volume.Name).
			WithHint("stop that instance, or repeat the move when its devices have been updated")
	}
	return err
}

// transfer brings all data to the target, and verifies them. It fails when another member aborts the move. The rounds of
// replication continue until a running container is stopped, or else until the end. They are paused when transfer succeeds.
func (s *Service) transfer(ctx context.Context, m *state.Move, req Request, gate *roundGate) error {
	ctx, stop := s.whileCopying(ctx, m.ID)
	defer stop()
	if err := s.prepareRounds(ctx, m, gate, req.Progress); err != nil {
		return err
	}
	if err := s.cfg.Failpoint.At(PointRecorded); err != nil {
		return err
	}
	awaitIntact, endCheck := s.beginDamageCheck(ctx, m)
	defer endCheck()
	verify := &storage.Verification{Existing: true}
	if req.Precopy {
		if err := s.precopy(ctx, m, verify, req.Progress); err != nil {
			return err
		}
		if err := awaitIntact(); err != nil {
			return err
		}
		if err := gate.pause(ctx); err != nil {
			return err
		}
	}
	if err := s.cfg.Departures.set(m.ID, usersOf(s.cfg.Store.Local().View, m)); err != nil {
		return fmt.Errorf("record the move on this host: %w", err)
	}
	if req.Stop != nil {
		if err := req.Stop(ctx); err != nil {
			return err
		}
	}
	if err := s.cfg.Failpoint.At(PointStopped); err != nil {
		return err
	}
	if _, err := s.send(ctx, m, round{Chained: req.Precopy}, verify, req.Progress); err != nil {
		return err
	}
	if err := awaitIntact(); err != nil {
		return err
	}
	if err := gate.pause(ctx); err != nil {
		return err
	}
	return s.cfg.Failpoint.At(PointSent)
}

func (s *Service) precopy(ctx context.Context, m *state.Move, verify *storage.Verification, progress func(string)) error {
	var last int64
	for n := range maxPrecopyRounds {
		sent, err := s.send(ctx, m, round{Chained: true, Precopy: true}, verify, progress)
		if err != nil {
			return err
		}
		if sent < smallRound || n > 0 && sent >= last/2 {
			break
		}
		last = sent
	}
	return s.cfg.Failpoint.At(PointPrecopied)
}

// whileCopying returns a context that also ends when the local view shows that a move is no longer being copied.
func (s *Service) whileCopying(ctx context.Context, id string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		s.cfg.Await(ctx, controller.Entities, func(view *state.View) bool {
			m, ok := view.Move(id)
			return !ok || m.Phase != state.MoveCopying
		})
		cancel(errEnded())
	}()
	return ctx, func() { cancel(nil); <-watched }
}

func errEnded() error { return api.Errorf(api.Conflict, "The move was aborted").WithHint("repeat it") }

// usersOf returns the IDs of the instances that depend on the data of a move.
func usersOf(view *state.View, m *state.Move) (ids []string) {
	volume, ok := view.Entity(m.Subject())
	if !ok {
		return []string{m.Subject()}
	}
	for _, i := range view.InstancesOn(m.Source) {
		if view.Mounts(i, volume) {
			ids = append(ids, i.ID)
		}
	}
	return ids
}

func (s *Service) requestSwitch(ctx context.Context, m *state.Move, req Request) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case m.Target != m.Source:
		return s.withMember(ctx, m.Target, func(ctx context.Context, target *state.Member) error {
			_, err := SwitchEndpoint.Call(ctx, s.cfg.Peer, target, SwitchCall{ID: m.ID, Generation: req.Begin.Generation})
			return err
		})
	case req.Arrive != nil:
		return req.Arrive(ctx, m)
	}
	return s.Switch(ctx, SwitchCall{ID: m.ID})
}

// conclude aborts a move that has failed, unless it has switched, and returns its recorded outcome.
func (s *Service) conclude(ctx context.Context, m *state.Move, failure error) error {
	settling, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	var err error
	if failure != nil {
		err = s.cfg.Propose(settling, state.KindMoveAbort, state.MoveAbort{ID: m.ID, Failure: failure.Error()}, nil)
	} else {
		_, err = s.cfg.Store.Read(settling) // the target has proposed the switch
	}
	if err != nil {
		return api.Errorf(api.OutcomeUnknown, "The outcome of the move is unknown: %v", cmp.Or(failure, err)).
			WithHint("it is completed or undone when this member reaches the cluster again; see incus cluster list")
	}
	waiting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	s.cfg.Await(waiting, controller.Entities, func(view *state.View) bool {
		now, ok := view.Move(m.ID)
		// Within a member, only the instance's runner can continue, and the caller has its lock.
		return !ok || !now.InProgress() || !isOnline(view, m.Target) || m.Source == m.Target
	})
	view := s.cfg.Store.Local()
	switch now, ok := view.Move(m.ID); {
	case !ok:
		return api.Errorf(api.OutcomeUnknown, "A member was removed from the cluster during the move").WithHint("see incus list and incus warning list")
	case now.Phase == state.MoveDone:
		return nil
	case now.InProgress() && !isOnline(view.View, m.Target):
		target := view.MemberName(m.Target)
		return api.Errorf(api.OutcomeUnknown, "Member %q owns the instance, but went offline before it reported the start", target).
			WithHint("it starts the instance when it returns. If it is permanently lost, run incus cluster remove --force %s, which returns the instance to %q with its data, and then start the instance there",
				target, view.MemberName(m.Source))
	case now.InProgress():
		return api.Errorf(api.OutcomeUnknown, "Member %q owns the instance, but has not reported its start", view.MemberName(m.Target)).
			WithHint("that member starts it, or returns it to the source, as soon as it can; see incus cluster list")
	case failure != nil && (now.Failure == state.TruncateReason(failure.Error()) || errors.Is(ctx.Err(), context.Canceled)):
		return failure
	default:
		return api.Errorf(api.Conflict, "%s", now.Failure).WithHint("the move was undone; fix the cause, and repeat it")
	}
}

// AwaitCleanup waits until the online members have deleted the leftovers of the ended moves of an instance or a custom volume.
// It gives up after cleanupWait, and does not wait for a cleanup that is known to fail.
func (s *Service) AwaitCleanup(ctx context.Context, subject string) {
	ctx, cancel := context.WithTimeout(ctx, cleanupWait)
	defer cancel()
	s.cfg.Await(ctx, controller.AllTables, func(view *state.View) bool {
		return !slices.ContainsFunc(view.Moves(), func(m *state.Move) bool {
			pending := func(member string) bool {
				return m.Awaits(member) && isOnline(view, member) && !hasWarning(view, m, member)
			}
			return m.Subject() == subject && !m.InProgress() && (pending(m.Source) || pending(m.Target))
		})
	})
}
