package snapshots

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/schedule"
	"incusd/internal/state"
)

// A Request asks for a new snapshot.
type Request struct {
	// Name is generated from snapshots.pattern if it is empty.
	Name string
	// ExpiresAt is the zero time for never. If it is nil, the parent's keys decide.
	ExpiresAt *time.Time
	// By is nil for the daemon's own snapshots, to which snapshots.expiry.manual does not apply.
	By *api.EventRequestor
	// Volumes is state.SnapshotCreate.Volumes. Their data must be complete before those of the instance.
	Volumes map[string]string

	// run and lastRun are set for a scheduled run; see state.SnapshotCreate.
	run, lastRun time.Time
	// startup is set for a snapshot of the schedule @startup.
	startup bool
}

// IsScheduled reports whether a schedule has made the request.
func (r Request) IsScheduled() bool { return r.startup || !r.run.IsZero() }

// Name validates a requested name or, if that is empty, predicts the generated one. A concurrent request may take it first.
func (s *Service) Name(view *state.View, parent state.Subject, requested string) (string, error) {
	if requested != "" {
		return requested, api.ValidateSnapshotName(requested)
	}
	pattern, err := s.pattern(parent)
	return view.NextSnapshotName(parent.ID, pattern), err
}

func (s *Service) pattern(parent state.Subject) (string, error) {
	pattern, err := schedule.Name(parent.Config["snapshots.pattern"], s.now())
	if err != nil {
		return "", api.Errorf(api.ConfigInvalid, "Invalid snapshots.pattern of %s: %v", parent, err).WithHint("correct or unset the key")
	}
	return pattern, nil
}

// Create records a snapshot of a parent, lets take write its data under the given ID, and returns its name. If take fails,
// nothing is left.
func (s *Service) Create(ctx context.Context, parent state.Subject, req Request, take func(id string) error) (name string, err error) {
	body := state.SnapshotCreate{
		ID: uuid.NewString(), Parent: parent.ID, Generation: parent.Generation, Name: req.Name,
		Run: req.run, LastRun: req.lastRun, Startup: req.startup, Volumes: req.Volumes,
	}
	if req.Name == "" {
		if body.Pattern, err = s.pattern(parent); err != nil {
			return "", err
		}
	}
	if req.ExpiresAt != nil {
		body.ExpiresAt = *req.ExpiresAt
	} else if body.ExpiresAt, err = schedule.Expiry(parent.Config, req.By != nil, s.now()); err != nil {
		return "", api.Errorf(api.ConfigInvalid, "Invalid configuration of %s: %v", parent, err).WithHint("correct or unset the key")
	}
	defer s.Pin(parent.ID)()
	for volume := range req.Volumes {
		defer s.Pin(volume)()
	}
	if err := s.cfg.ProposeInto(ctx, state.KindSnapshotCreate, body, req.By, &name); err != nil {
		return "", err
	}
	return name, s.write(ctx, parent, body.ID, req.By, func() error { return take(body.ID) })
}

// write completes or undoes a recorded snapshot. Run does whatever of that is interrupted.
func (s *Service) write(ctx context.Context, parent state.Subject, id string, by *api.EventRequestor, fill func() error) error {
	err := s.cfg.Failpoint.At(PointRecorded)
	if err == nil {
		err = fill()
	}
	if err == nil {
		err = s.cfg.Failpoint.At(PointWritten)
	}
	if err == nil {
		return s.cfg.Propose(ctx, state.KindSnapshotSettle, state.SnapshotSettle{ID: id, Generation: parent.Generation, By: by}, nil)
	}
	if !errors.Is(ctx.Err(), context.Canceled) { // otherwise the daemon may be exiting
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if s.cfg.Propose(ctx, state.KindSnapshotDelete, state.SnapshotDelete{ID: id, Generation: parent.Generation}, nil) == nil {
			_ = s.remove(ctx, parent, id) // Run retries it, and logs the cause
		}
	}
	return err
}

// AddInitial records the snapshots of a parent that is still being created, oldest first, before their data is written. Each
// needs a new ID. They become usable with the parent, and are purged with it if its creation fails.
func (s *Service) AddInitial(ctx context.Context, parent string, snaps []state.Snapshot, by *api.EventRequestor) error {
	for _, body := range state.SnapshotBatches(state.SnapshotAdd{Parent: parent}, snaps) {
		if err := s.cfg.Propose(ctx, state.KindSnapshotAdd, body, by); err != nil {
			return err
		}
	}
	return nil
}
