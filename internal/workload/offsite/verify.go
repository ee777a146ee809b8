package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// PrepareVerify returns the task that reads all data of a repository. With post.Restore, the task also restores the latest backup of
// each existing subject into a temporary volume on this member.
func (s *Service) PrepareVerify(view *state.View, r *state.BackupRepository, post api.BackupRepositoryStatePost) (Task, error) {
	if err := r.CheckWritable(); err != nil { // a check locks the repository
		return nil, err
	}
	pool := post.Pool
	if pools := view.Entities(state.EntityPool); pool == "" && len(pools) > 0 {
		pool = pools[0].Name
	}
	switch {
	case post.Restore && view.PoolDriver(pool) == "":
		return nil, api.Errorf(api.NotFound, "Storage pool %.80q not found", pool).
			WithHint("a trial restore needs a pool; see incus storage list")
	case !post.Restore && post.Pool != "":
		return nil, api.Errorf(api.BadRequest, "Only a trial restore uses a storage pool").WithHint("add --restore, or omit --storage")
	}
	return func(ctx context.Context, progress Progress) error {
		err := s.inWindow(ctx, r.Ref(), progress, func(w *window) error { return w.check(ctx, 1, 1) })
		if err != nil || !post.Restore {
			return err
		}
		if err := s.tryRestores(ctx, r, pool, progress); err != nil { // it only reads, so backups need not wait
			return err
		}
		return s.inWindow(ctx, r.Ref(), progress, func(w *window) error {
			w.result.RestoreTestedAt = s.cfg.Now().UTC()
			return nil
		})
	}, nil
}

func (s *Service) tryRestores(ctx context.Context, r *state.BackupRepository, pool string, progress Progress) error {
	view := s.cfg.Store.Local().View
	backups, err := s.List(ctx, view, r, Caller{}, true)
	if err != nil {
		return err
	}
	tried := map[string]bool{}
	for _, b := range slices.Backward(backups) {
		if _, exists := view.SnapshotParent(b.SubjectID); !exists || b.Foreign || tried[b.SubjectID] {
			continue
		}
		tried[b.SubjectID] = true
		if err := s.tryRestore(ctx, b, pool, progress); err != nil {
			return fmt.Errorf("Trial restore of backup %.8s of %q: %w", b.ID, b.Name, err) //nolint // shown to the user
		}
	}
	if len(tried) == 0 {
		return api.Errorf(api.NotFound, "The repository has no backup of an existing instance or volume to restore").
			WithHint("create one first: incus backup create --all")
	}
	return nil
}

func (s *Service) tryRestore(ctx context.Context, b *Backup, pool string, progress Progress) error {
	x, err := s.loadIndex(ctx, b)
	if err != nil {
		return err
	}
	from := &restore{Service: s, backup: b, index: x, progress: progress, verify: true}
	if b.isBlock { // restic verifies the hash of everything that it dumps
		return s.dump(b, blockFile)(ctx, io.Discard)
	}
	var creators []storage.Creator
	if x.Instance != nil {
		creators = append(creators, from.tree(b.Name, rootTree, x.Subvolumes))
	}
	for n := range x.Volumes {
		creators = append(creators, from.volume(&x.Volumes[n]))
	}
	for _, create := range creators {
		if err := s.inTemporaryVolume(ctx, pool, b.Size, create); err != nil {
			return err
		}
	}
	return nil
}

// inTemporaryVolume lets create fill a volume with at most size bytes, and then fails that volume's creation. The volume is therefore
// deleted like any incomplete one, also after a crash.
func (s *Service) inTemporaryVolume(ctx context.Context, pool string, size int64, create storage.Creator) error {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return err
	}
	post := api.StorageVolumesPost{Name: "backup-verify-" + uuid.NewString()[:8], Type: api.VolumeCustom, ContentType: api.VolumeFilesystem}
	if on, ok := view.Pool(pool); ok && (on.Type == "lvm" || on.Config["volume.size"] != "") { // the default size may be too small
		const mebibyte = 1 << 20
		post.Config = api.ConfigMap{"size": strconv.FormatInt(size/mebibyte*3/2+512, 10) + "MiB"}
	}
	at := entities.VolumeAt{Pool: pool, Project: api.DefaultProject, Name: post.Name}
	fill, err := s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, nil)
	if err != nil {
		return err
	}
	restored := false
	err = fill(ctx, func(ctx context.Context, p storage.Pool, v storage.Volume) error {
		err := create(ctx, p, v)
		restored = err == nil
		return cmp.Or(err, errors.New("the trial restore has ended"))
	})
	if restored {
		return nil
	}
	return err
}
