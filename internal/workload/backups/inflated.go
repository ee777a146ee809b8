package backups

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/archive"
	"incusd/internal/host/restic"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// restic reads the whole length of a file under each of its names. With holes, hard links or reflinks, a small volume can therefore
// keep it busy for days. Such a backup is called inflated. This file keeps it from delaying other projects and the maintenance.

const (
	// A backup is inflated if the length of its files exceeds inflationFactor times their space by more than minInflation bytes. The
	// factor leaves room for compression.
	inflationFactor = 4
	minInflation    = 256 << 20
	// lengthFactor bounds the length of the files in a restricted project, as a multiple of the volume's size. Imports have the same limit.
	lengthFactor = 1024
)

// A measuredVolume is a captured volume with the lengths of its files.
type measuredVolume struct {
	restic.Lengths
	// name describes the volume in an error.
	name string
	// size is the configured one, in bytes; 0 if there is none.
	size float64
}

// space returns the bytes that the files take. Reflinked copies report the same blocks, which only the size reveals.
func (v measuredVolume) space() float64 {
	if v.size > 0 {
		return min(v.Allocated, v.size)
	}
	return v.Allocated
}

// checkLength refuses a volume of a restricted project whose files are out of all proportion to it.
func (v measuredVolume) checkLength() error {
	limit := v.Allocated + archive.MaxSparse
	if v.size > 0 {
		limit = min(lengthFactor*v.size, v.size+archive.MaxSparse)
	}
	if v.Total <= limit {
		return nil
	}
	const format = "With their holes, links and copies, the files of %s are %s long, and a restricted project may back up %s; " +
		"the longest is %+.200q"
	return api.Errorf(api.ProjectLimit, format, v.name, textfmt.DecimalSize(v.Total), textfmt.DecimalSize(limit), v.Longest).
		WithHint("truncate or delete that file or others; the limit is %d times the size of the disk, and at most %d TiB more than it",
			lengthFactor, archive.MaxSparse>>40)
}

func isInflated(volumes []measuredVolume) bool {
	var length, space float64
	for _, v := range volumes {
		length += v.Total
		space += v.space()
	}
	return length > inflationFactor*space+minInflation
}

// measure returns the volumes of a source. It leaves out one that it cannot read, which the backup reports better.
func (from *source) measure(ctx context.Context) (volumes []measuredVolume) {
	add := func(name, path, size string) {
		bytes, _ := api.ParseSize(size) // an empty one is 0
		if lengths, err := restic.Measure(ctx, path); err == nil {
			volumes = append(volumes, measuredVolume{lengths, name, float64(bytes)})
		}
	}
	if i := from.Instance; i != nil {
		_, disk := state.RootDisk(state.RowDevices(i.ExpandedDevices))
		add(fmt.Sprintf("the instance %q", i.Name), filepath.Join(from.trees[rootTree], "rootfs"), disk["size"])
	}
	for _, v := range from.Volumes {
		add(fmt.Sprintf("the volume %q", v.Name), from.trees[v.tree()], v.Config["size"])
	}
	return volumes
}

// uploadFairly is upload for a backup that holds an upload slot. An inflated backup detaches from that slot. In a restricted
// project it also gives way to the maintenance, and its length is limited. Other projects have no limit, so they never lose
// a backup to this.
func (s *Service) uploadFairly(
	ctx context.Context, slot *uploadSlot, r *state.BackupRepository, p state.Subject, from *source, progress func(string),
) (restic.Snapshot, error) {
	volumes := from.measure(ctx)
	if !isInflated(volumes) {
		return s.upload(ctx, r, p.ID, from, progress)
	}
	slot.detach()
	if !s.cfg.Store.Local().IsRestricted(p.Project) {
		return s.upload(ctx, r, p.ID, from, progress)
	}
	for _, v := range volumes {
		if err := v.checkLength(); err != nil {
			return restic.Snapshot{}, err
		}
	}
	for {
		uploading, stop := s.untilWindow(ctx, r.Name)
		snapshot, err := s.upload(uploading, r, p.ID, from, progress)
		isInterrupted := errors.Is(context.Cause(uploading), errWindowOpened)
		stop()
		if err == nil || !isInterrupted {
			return snapshot, err
		}
		if r, err = s.awaitRepository(ctx, r.Ref(), progress); err != nil {
			return snapshot, err
		}
	}
}

var errWindowOpened = errors.New("the maintenance of the repository has begun")

// untilWindow returns a context that also ends, with errWindowOpened, when a member begins to maintain a repository.
func (s *Service) untilWindow(ctx context.Context, repository string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		s.cfg.Await(ctx, controller.AllTables, func(view *state.View) bool {
			r, err := view.BackupRepository(repository)
			return err == nil && r.Window.IsOpen(s.cfg.Now())
		})
		cancel(errWindowOpened) // no effect if ctx has ended
	})
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}
