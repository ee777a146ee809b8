package offsite

import (
	"cmp"
	"context"
	"maps"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
	"incusd/internal/workload/entities"
)

// planVolume validates the restore of one custom volume.
func (r *restore) planVolume(ctx context.Context, view *raftstore.View, subject api.BackupSubject) (string, step, error) {
	from, err := r.index.volume(subject.SubjectID)
	switch {
	case err != nil:
		return "", nil, err
	case !r.caller.mayAccess(from):
		return "", nil, errSharedVolume(from)
	case len(r.post.Devices) > 0, r.post.DiskOnly:
		return "", nil, api.Errorf(api.BadRequest, "The options -d and --diskonly apply only to instances").WithHint("omit them")
	}
	row, exists := existingVolume(view.View, r.caller.Project, r.cfg.Store.ID(), from.subject(), r.post)
	if !exists {
		at := entities.VolumeAt{Pool: cmp.Or(r.post.Pool, from.Pool), Project: r.caller.Project, Name: cmp.Or(r.post.Name, from.Name)}
		create, err := r.planNewVolume(ctx, view, from, at, r.post.Config)
		return api.StorageVolumeURL(at.Pool, at.Name, at.Project, ""), create, err
	}
	url := api.StorageVolumeURL(row.Pool, row.Name, r.caller.Project, "")
	if err := cmp.Or(r.refuseOverrides(row.Name, row.Pool), r.checkTarget(view.View, from, row)); err != nil {
		return "", nil, err
	}
	if view.LacksData(row.ID) && !r.post.Copy {
		return url, r.refillVolume(from, row), nil
	}
	if !r.post.Replace {
		p, _ := view.SnapshotParent(row.ID)
		return "", nil, errExists(p)
	}
	return url, func(ctx context.Context) error {
		return r.cfg.Volumes.Replace(ctx, row.ID, r.volume(from), r.caller.Requestor)
	}, nil
}

// checkTarget refuses to write a volume of the backup into an existing one of another type, or into one that is not the caller's.
func (r *restore) checkTarget(view *state.View, from *indexVolume, row *state.Entity) error {
	if row.Type != from.ContentType {
		return api.Errorf(api.Conflict, "The volume %q has the content type %s, and its backup %s", row.Name, row.Type, from.ContentType).
			WithHint("rename or delete the volume first")
	}
	return r.caller.permit(view, row.Project)
}

func (r *restore) refillVolume(from *indexVolume, row *state.Entity) step {
	return func(ctx context.Context) error {
		return r.cfg.Volumes.Refill(ctx, row.ID, r.volume(from), r.caller.Requestor)
	}
}

// planNewVolume validates a volume of the backup like an imported one.
func (r *restore) planNewVolume(
	ctx context.Context, view *raftstore.View, from *indexVolume, at entities.VolumeAt, overrides map[string]string,
) (step, error) {
	if err := api.ValidateName(at.Name); err != nil {
		return nil, api.Errorf(api.NameInvalid, "Invalid storage volume name %.80q: %v", at.Name, err)
	}
	if _, err := entities.Pool(view, at.Pool, ""); err != nil {
		return nil, api.Errorf(api.NotFound, "The volume %q needs the storage pool %.80q, which was not found", at.Name, at.Pool).
			WithHint("create the pool, or choose another with --storage POOL")
	}
	post := api.StorageVolumesPost{Name: at.Name, Type: api.VolumeCustom, ContentType: from.ContentType}
	config, dropped := backups.VolumeOptions(view.PoolDriver(at.Pool), from.ContentType, from.Config)
	maps.Copy(config, overrides)
	post.Description, post.Config = from.Description, state.WithoutEmpty(config)
	support.Warn(ctx, dropped)
	fill, err := r.cfg.Entities.PrepareFill(ctx, view, at, post, from.CreatedAt, r.caller.Requestor)
	return func(ctx context.Context) error { return fill(ctx, r.volume(from)) }, err
}
