package entities

import (
	"cmp"
	"context"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A copy or an import may take hours, so its request writes the volume, outside the pool's queue. The applier does the
// steps that must be ordered with other volumes of that name: it reserves the name first, and afterwards reports the
// volume or, if its record is not complete, deletes it. A failure and a crash therefore end in the same way.

// A Filler creates a volume with its content. It must create v last, after any snapshots of it.
type Filler = func(ctx context.Context, p storage.Pool, v storage.Volume) error

// PrepareFill validates a new custom volume on this member, and returns the function that creates it with a Filler. If that
// fails or is interrupted, the volume is deleted with its snapshots. Deleting the volume cancels the Filler. createdAt is
// zero for the current time.
func (s *Service) PrepareFill(ctx context.Context, view *raftstore.View, at VolumeAt, post api.StorageVolumesPost, createdAt time.Time, by *api.EventRequestor) (run func(context.Context, Filler) error, err error) {
	at.Target = ""
	body, _, err := s.newVolume(view, at, post)
	if err != nil {
		return nil, err
	}
	if err := view.Tenant(by).PermitVolumeName(body.Project, body.Pool, body.Name); err != nil {
		return nil, err
	}
	body.Filling, body.CreatedAt = true, createdAt
	if err := view.CheckFill(&body); err != nil {
		return nil, err
	}
	on, _ := view.Pool(at.Pool) // newVolume has found it
	support.Warn(ctx, storage.VolumeWarnings(storage.Pool{Driver: on.Type, Config: on.Config}, body.Type, nil, post.Config))
	return func(ctx context.Context, fill Filler) error { return s.createFilled(ctx, body, fill, by) }, nil
}

func (s *Service) createFilled(ctx context.Context, body state.EntityCreate, fill Filler, by *api.EventRequestor) error {
	s.machine.filling.Set(body.ID, true)
	row, err := s.propose(ctx, state.KindEntityCreate, body, by)
	recorded := err == nil
	if recorded {
		if err = s.awaitReservation(ctx, row); err == nil {
			err = s.machine.fill(ctx, row.ID, fill)
		}
	}
	s.machine.filling.Delete(body.ID)
	s.machine.recheck(body.ID)
	if !recorded {
		return err
	}
	_, now, unsettled := s.await(ctx, row, func(view *raftstore.View, now *state.Entity) []string {
		if now.Filling && !(now.Deleting && now.HasFailed()) {
			return []string{Location(view, now)}
		}
		return nil
	})
	if err = cmp.Or(err, unsettled); err == nil && (now == nil || now.Deleting) {
		err = errDeletedWhileFilling()
	}
	return err
}

func errDeletedWhileFilling() error {
	return api.Errorf(api.Conflict, "The storage volume was deleted while it was being created")
}

// awaitReservation waits for the applier's first report on a new volume.
func (s *Service) awaitReservation(ctx context.Context, row state.EntityResult) error {
	_, now, err := s.await(ctx, row, func(view *raftstore.View, now *state.Entity) []string {
		if now.Members[now.Home()].Revision == 0 && !now.Deleting {
			return []string{Location(view, now)}
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case now == nil || now.Deleting:
		return errDeletedWhileFilling()
	case now.HasFailed():
		return api.Errorf(api.EntityFailed, "%s", now.Members[now.Home()].Reason)
	}
	return nil
}

// reserve records a volume that a request is about to write, if its name is free on the disk.
func (m *Machine) reserve(ctx context.Context, g goal) error {
	n := g.record()
	defer m.lockQueue(n)()
	if err := m.supersede(ctx, n); err != nil {
		return err
	}
	if err := m.check(ctx, g); err != nil {
		return err
	}
	return m.cfg.Records.SetResource(n)
}

// fill writes a reserved volume, and completes its record.
func (m *Machine) fill(ctx context.Context, id string, fill Filler) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	unlock, err := m.cfg.Locks.Lock(ctx, id, lock.Request{
		Mode: lock.Exclusive, Purpose: "create", Interrupt: func() { cancel(errDeletedWhileFilling()) },
	})
	if err != nil {
		return err
	}
	defer unlock()
	n, reserved := m.record(id)
	if !reserved {
		return errDeletedWhileFilling()
	}
	pool, err := m.poolOf(n)
	if err == nil {
		err = m.cfg.Failpoint.At(PointCreateRecorded)
	}
	if err == nil {
		err = fill(ctx, pool, volumeFrom(n))
	}
	if err == nil {
		err = m.cfg.Failpoint.At(PointCreated)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	n.Done = true
	return m.cfg.Records.SetResource(n)
}

// reserve is the step before a request writes a volume.
func (a *Applier) reserve(ctx, work context.Context, s step) outcome {
	if s.record.ID == "" { // otherwise only the report was lost
		if err := a.machine.reserve(work, s.goal); err != nil {
			return a.settle(ctx, s, s.record, err)
		}
	}
	return outcome{report: &state.EntityReport{Status: state.EntityPending}}
}

// abandon deletes a volume whose request has ended without completing it.
func (a *Applier) abandon(ctx context.Context, s step) outcome {
	err := a.env.ProposeWithin(ctx, reportTimeout, state.KindEntityDelete, state.EntityDelete{ID: s.row.ID}, nil)
	return outcome{again: err != nil && !errors.Is(err, api.NotFound)}
}
