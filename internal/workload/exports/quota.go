package exports

import (
	"context"
	"io"
	"os"
	"slices"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// storedRoom returns the bytes that a restricted project may add to its stored backups on this member. Together they may take half of
// the space that would be free without them, and as much as limits.disk. They are not added to the project's usage: the client of
// Incus exports through a stored backup, and must work in a project that has reached its limit.
func (s *Store) storedRoom(ctx context.Context, view *state.View, project string) (int64, error) {
	dir, guard, err := s.scratch(ctx)
	if err != nil {
		return 0, err
	}
	guard.Close()
	space, err := durable.SpaceOf(dir)
	if err != nil {
		return 0, err
	}
	var own []Stored
	volumeProject := view.Owner(project, state.ProjectFeatureVolumes)
	for id, backups := range s.All() {
		parent, _ := view.Subject(id)
		if parent.Project == project || parent.Volume != nil && parent.Project == volumeProject {
			own = append(own, backups...)
		}
	}
	used := s.sizeOf(ctx, own)
	limits := []int64{(space.Free + used) / 2}
	if p, ok := view.Project(project); ok && p.Config["limits.disk"] != "" {
		limit, err := api.ParseSize(p.Config["limits.disk"])
		if err != nil {
			return 0, err
		}
		limits = append(limits, limit)
	}
	return max(0, slices.Min(limits)-used), nil
}

// sizeOf returns the bytes of those archives that can be found.
func (s *Store) sizeOf(ctx context.Context, backups []Stored) (size int64) {
	for _, b := range backups {
		path, err := s.archivePath(ctx, b)
		if err != nil {
			continue
		}
		if info, err := os.Lstat(path); err == nil {
			size += info.Size()
		}
	}
	return size
}

// A quotaWriter refuses the write that would exceed room bytes.
type quotaWriter struct {
	to            io.Writer
	project       string
	room, written int64
}

func (w *quotaWriter) Write(p []byte) (int, error) {
	w.written += int64(len(p))
	if w.written > w.room {
		left := textfmt.DecimalSize(w.room)
		return 0, api.Errorf(api.ProjectLimit, "The backup exceeds the %s that project %q has left for stored backups", left, w.project).
			WithHint("delete stored backups, or use incus export, which stores none")
	}
	return w.to.Write(p)
}
