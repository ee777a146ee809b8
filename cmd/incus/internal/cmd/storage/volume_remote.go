package storage

import (
	"context"
	"fmt"
	"strings"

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

func prepareRemoteVolumeCopy(ctx context.Context, a *cli.App, source, destination string, f volumeCopyFlags) (r remoteVolumeCopy, err error) {
	from, volume, err := parseVolumePath(a, source)
	if err != nil {
		return r, err
	}
	to, name, err := parseVolumePath(a, destination)
	if err != nil {
		return r, err
	}
	if r.RemotePair, err = a.ConnectPair(from, to, f.mode, f.project); err != nil {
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

func (r remoteVolumeCopy) transfer(ctx context.Context) error {
	return r.Copy("Copying the storage volume", func(c client.RemoteCopy) error { return c.Volume(ctx, r.source, r.pool, r.post) })
}

// copyVolumeToRemote is copyVolume between different remotes.
func copyVolumeToRemote(ctx context.Context, a *cli.App, source, destination string, f volumeCopyFlags) error {
	r, err := prepareRemoteVolumeCopy(ctx, a, source, destination, f)
	if err == nil {
		err = r.transfer(ctx)
	}
	if err == nil {
		a.Infof("Storage volume copied successfully!")
	}
	return err
}

// moveVolumeToRemote copies an unused volume to another remote, and then deletes it.
func moveVolumeToRemote(ctx context.Context, a *cli.App, source, destination string, f volumeCopyFlags) error {
	r, err := prepareRemoteVolumeCopy(ctx, a, source, destination, f)
	if err != nil {
		return err
	}
	if err := r.checkMovable(ctx); err != nil {
		return err
	}
	if err := r.transfer(ctx); err != nil {
		return err
	}
	if err := r.Source.DeleteStorageVolume(ctx, r.source.Pool, r.source.Name); err != nil {
		return fmt.Errorf("The volume is complete on the target, but %s was not deleted: %w", source, err)
	}
	a.Infof("Storage volume moved successfully!")
	return nil
}

func (r remoteVolumeCopy) checkMovable(ctx context.Context) error {
	pool, name := r.source.Pool, r.source.Name
	if strings.Contains(name, "/") {
		return api.Errorf(api.BadRequest, "A snapshot cannot be moved").WithHint("create a volume from it with incus storage volume copy")
	}
	volume, _, err := r.Source.StorageVolume(ctx, pool, name)
	if err != nil {
		return err
	}
	if len(volume.UsedBy) > 0 {
		return api.Errorf(api.InUse, "The storage volume is still in use by %s", strings.Join(volume.UsedBy, ", ")).WithHint("detach it first, or copy it")
	}
	backups, err := r.Source.StorageVolumeBackups(pool, name).List(ctx)
	if err == nil && len(backups) > 0 {
		err = api.Errorf(api.BadRequest, "Volumes with backups cannot be moved").WithHint("download and delete the stored backups first")
	}
	return err
}
