package storage

import (
	"context"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// A remoteVolumeCopy is a prepared copy of a volume to another remote.
type remoteVolumeCopy struct {
	*cli.RemotePair
	source api.StorageVolumeSource
	// pool and post describe the copy.
	pool string
	post api.StorageVolumesPost
}

func prepareRemoteVolumeCopy(
	ctx context.Context, a *cli.App, from, volume, to, name string, f volumeCopyFlags,
) (r remoteVolumeCopy, err error) {
	if r.RemotePair, err = a.ConnectPair(ctx, from, to, f.mode, f.project); err != nil {
		return r, err
	}
	_, pool, _ := strings.Cut(from, ":")
	if r.post, err = f.readSource(ctx, r.Source, pool, volume); err != nil {
		return r, err
	}
	_, r.pool, _ = strings.Cut(to, ":")
	r.source, r.post.Name, r.Source = f.source, name, r.Source.WithTarget(f.target)
	r.Target, err = cli.WithTarget(ctx, r.Target, f.destination)
	return r, err
}

func (r remoteVolumeCopy) transfer(ctx context.Context, intent string) error {
	return r.Copy("Copying the storage volume", func(c client.RemoteCopy) error {
		c.Intent = intent
		return c.Volume(ctx, r.source, r.pool, r.post)
	})
}

// copyVolumeToRemote is copyVolume between different remotes.
func copyVolumeToRemote(ctx context.Context, a *cli.App, from, volume, to, name string, f volumeCopyFlags) error {
	r, err := prepareRemoteVolumeCopy(ctx, a, from, volume, to, name, f)
	if err == nil {
		err = r.transfer(ctx, api.IntentCopy)
	}
	return a.ReportSuccess(err, "Storage volume copied successfully!")
}

// moveVolumeToRemote copies an unused volume to another remote, and then deletes it.
func moveVolumeToRemote(ctx context.Context, a *cli.App, from, volume, to, name string, f volumeCopyFlags) error {
	r, err := prepareRemoteVolumeCopy(ctx, a, from, volume, to, name, f)
	if err != nil {
		return err
	}
	copied, err := r.checkMovable(ctx)
	if err != nil {
		return err
	}
	if err := r.transfer(ctx, api.IntentMove); err != nil {
		return err
	}
	if err := r.checkSnapshotsArrived(ctx); err != nil {
		return fmt.Errorf("The volume is on the target, but %s/%s was not deleted: %w", from, volume, err)
	}
	if err := r.deleteSource(ctx, copied); err != nil {
		return fmt.Errorf("The volume is complete on the target, but %s/%s was not deleted: %w", from, volume, err)
	}
	a.Infof("Storage volume moved successfully!")
	return nil
}

// A movedState is what a move of a volume transfers besides its files.
type movedState struct {
	put       api.StorageVolumePut
	snapshots []api.StorageVolumeSnapshot
}

func (r remoteVolumeCopy) checkMovable(ctx context.Context) (now movedState, err error) {
	pool, name := r.source.Pool, r.source.Name
	if strings.Contains(name, "/") {
		return now, api.Errorf(api.BadRequest, "A snapshot cannot be moved").WithHint("create a volume from it with incus storage volume copy")
	}
	volume, _, err := r.Source.StorageVolume(ctx, pool, name)
	if err != nil {
		return now, err
	}
	if len(volume.UsedBy) > 0 {
		return now, api.Errorf(api.InUse, "The storage volume is still in use by %s", strings.Join(volume.UsedBy, ", ")).WithHint("detach it first, or copy it")
	}
	backups, err := r.Source.StorageVolumeBackups(pool, name).List(ctx)
	if err != nil {
		return now, err
	}
	if len(backups) > 0 {
		return now, api.Errorf(api.BadRequest, "Volumes with backups cannot be moved").WithHint("download and delete the stored backups first")
	}
	now.put = volume.StorageVolumePut
	now.snapshots, err = r.Source.StorageVolumeSnapshots(ctx, pool, name)
	return now, err
}

// checkSnapshotsArrived compares the target's own list of snapshots with that of the source. The target may have deleted one that has
// expired.
func (r remoteVolumeCopy) checkSnapshotsArrived(ctx context.Context) error {
	if r.source.VolumeOnly {
		return nil
	}
	arrived, err := r.Target.StorageVolumeSnapshots(ctx, r.pool, r.post.Name)
	if err != nil {
		return err
	}
	originals, err := r.Source.StorageVolumeSnapshots(ctx, r.source.Pool, r.source.Name)
	if err != nil {
		return err
	}
	for _, s := range originals {
		name := path.Base(s.Name) // it may begin with that of the volume
		isCopy := func(other api.StorageVolumeSnapshot) bool { return path.Base(other.Name) == name }
		hasExpired := s.ExpiresAt != nil && s.ExpiresAt.Unix() > 0 && s.ExpiresAt.Before(time.Now())
		if !slices.ContainsFunc(arrived, isCopy) && !hasExpired {
			return api.Errorf(api.CopyDiffers, "the copy lacks the snapshot %q", name).WithHint("compare the two volumes, and delete one of them")
		}
	}
	return nil
}

// deleteSource deletes the source, unless it has changed since it was copied.
func (r remoteVolumeCopy) deleteSource(ctx context.Context, copied movedState) error {
	now, err := r.checkMovable(ctx)
	if err != nil {
		return err
	}
	isNew := func(s api.StorageVolumeSnapshot) bool {
		return !slices.ContainsFunc(copied.snapshots, func(old api.StorageVolumeSnapshot) bool { return old.CreatedAt.Equal(s.CreatedAt) })
	}
	if !reflect.DeepEqual(now.put, copied.put) || slices.ContainsFunc(now.snapshots, isNew) {
		return api.Errorf(api.Conflict, "it was changed or snapshotted during the move").WithHint("compare the two volumes, and delete one of them")
	}
	return r.Source.DeleteMovedStorageVolume(ctx, r.source.Pool, r.source.Name)
}
