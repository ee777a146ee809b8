package backups

import (
	"context"
	"io"
	"math"
	"time"

	"incusd/api"
	"incusd/internal/durable"
)

// A Creation is a stored backup whose name is reserved. Run or Cancel must be called.
type Creation struct {
	Stored
	export *Export
}

// Reserve prepares to store the archive. It fails with api.Conflict if the name is taken.
func (e *Export) Reserve() (*Creation, error) {
	cfg, req := &e.service.cfg, e.request
	if e.upgraded != nil {
		return nil, e.upgraded
	}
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
func (c *Creation) Run(ctx context.Context, progress func(string)) error {
	err := c.run(ctx, progress)
	if err != nil {
		c.Cancel(ctx)
	}
	if durable.IsFull(err) {
		return api.Errorf(api.DiskFull, "The backup does not fit on its disk").WithHint("enlarge storage.backups_volume, or download and delete old backups")
	}
	return err
}

func (c *Creation) run(ctx context.Context, progress func(string)) error {
	service, view, project := c.export.service, c.export.view, c.export.project
	if !view.IsRestricted(project) {
		project = c.export.parent.Project
	}
	store := service.cfg.Stored
	room := int64(math.MaxInt64)
	if view.IsRestricted(project) {
		release, err := service.storing.Take(ctx, project, 1, progress) // each backup may use all of the room
		if err != nil {
			return err
		}
		defer release()
		if room, err = store.storedRoom(ctx, view, project); err != nil {
			return err
		}
	}
	// The source is closed after the commit, so that a deletion of the parent finds the backup.
	return c.export.withSource(ctx, progress, func(ctx context.Context, from *source) error {
		c.OptimizedStorage = from.index.Optimized
		write := func(w io.Writer) error {
			return c.export.write(ctx, from, &quotaWriter{to: w, project: project, room: room})
		}
		if err := store.write(ctx, c.Stored, progress, write); err != nil {
			return err
		}
		return store.commit(c.Stored)
	})
}
