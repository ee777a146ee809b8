package exports

import (
	"context"
	"io"
	"math"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/server/operations"
)

// A Creation is a stored backup whose name is reserved. Run or Cancel must be called.
type Creation struct {
	Stored
	export *Export
}

// Reserve prepares to store the archive. It fails with api.Conflict if the name is taken.
func (e *Export) Reserve() (*Creation, error) {
	cfg, req := &e.service.cfg, e.request
	req.ExpiresAt = req.ExpiresAt.UTC()
	if req.ExpiresAt.Unix() <= 0 {
		req.ExpiresAt = time.Time{}
	}
	b, err := cfg.Stored.reserve(Stored{Backup: api.Backup{Name: req.Name, ExpiresAt: req.ExpiresAt}, Parent: e.parent.ID, WithoutSnapshots: req.WithoutSnapshots})
	return &Creation{b, e}, err
}

// Cancel frees the name.
func (c *Creation) Cancel(ctx context.Context) { c.export.service.cfg.Stored.abandon(ctx, c.Stored) }

// Run writes the backup. If that fails or is interrupted, nothing is left.
func (c *Creation) Run(ctx context.Context, progress operations.Progress) error {
	err := c.run(ctx, progress.Under(progressCreate))
	if err != nil {
		c.Cancel(ctx)
	}
	if durable.IsFull(err) {
		return api.Errorf(api.DiskFull, "The backup does not fit on its disk").WithHint("enlarge storage.backups_volume, or download and delete old backups")
	}
	return err
}

func (c *Creation) run(ctx context.Context, progress func(string)) error {
	service, view := c.export.service, c.export.view
	store := service.cfg.Stored
	quota := quotaWriter{room: math.MaxInt64}
	// A shared volume belongs to the default project. That project always comes last, so two backups cannot wait for each other.
	for _, project := range slices.Compact([]string{c.export.project, c.export.parent.Project}) {
		if !view.IsRestricted(project) {
			continue
		}
		release, err := service.storing.Take(ctx, project, 1, progress) // each backup may use all of the room
		if err != nil {
			return err
		}
		defer release()
		room, err := store.storedRoom(ctx, view, project)
		if err != nil {
			return err
		}
		if room < quota.room {
			quota = quotaWriter{project: project, room: room}
		}
	}
	// The source is closed after the commit, so that a deletion of the parent finds the backup.
	return c.export.withSource(ctx, progress, func(ctx context.Context, from *source) error {
		c.OptimizedStorage = from.index.Optimized
		write := func(w io.Writer) error {
			quota.to = w
			return c.export.write(ctx, from, &quota, c.export.readForStore)
		}
		if err := store.write(ctx, c.Stored, progress, write); err != nil {
			return err
		}
		return store.commit(c.Stored)
	})
}
