package daemon

import (
	"context"
	"strings"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/config"
	"incusd/internal/host/storage"
	"incusd/internal/peer"
)

func (d *Daemon) clockAgrees(ctx context.Context) bool {
	view := d.current.Local()
	return view.Loaded() && peer.ClockAgrees(ctx, view.View, d.current.ID(), d.peers.To, d.cfg.Now)
}

// backupVolumes implements exports.BackupVolumes.
type backupVolumes struct{ *Daemon }

func (d backupVolumes) Current() (string, error) {
	value := d.local.Config()[config.BackupsVolume]
	if value == "" {
		return "", nil
	}
	pool, name, _ := strings.Cut(value, "/")
	for _, row := range d.current.Local().Volumes(pool, api.DefaultProject, name) {
		if row.Home() == d.current.ID() && !row.Deleting {
			return row.ID, nil
		}
	}
	return "", api.Errorf(api.Unavailable, "This server has no volume %q, which %s names", value, config.BackupsVolume).WithHint("create the volume, or unset the key")
}

func (d backupVolumes) Mount(ctx context.Context, id string) (string, error) {
	pool, volume, err := d.find(ctx, id)
	if err != nil {
		return "", err
	}
	return d.host.Volumes.MountVolume(ctx, pool, volume)
}

func (d backupVolumes) Guard(ctx context.Context, id string) (*reserve.Guard, error) {
	pool, _, err := d.find(ctx, id)
	if err != nil {
		return nil, err
	}
	return d.host.Pools.Guard(ctx, pool), nil
}

func (d backupVolumes) find(ctx context.Context, id string) (pool storage.Pool, v storage.Volume, err error) {
	view := d.current.Local()
	if !view.Loaded() {
		return pool, v, api.Unavailable
	}
	row, ok := view.Entity(id)
	if !ok { // the database may still be catching up
		current, err := d.current.Read(ctx)
		if err != nil {
			return pool, v, err
		}
		row, ok = current.Entity(id)
		if !ok {
			return pool, v, api.Errorf(api.NotFound, "The volume of the backup has been deleted")
		}
	}
	pool, err = d.machine.Pool(d.current.ID(), row.Pool)
	return pool, storage.Volume{ID: row.ID, Project: row.Project, Name: row.Name, ContentType: row.Type, Config: row.Config}, err
}
