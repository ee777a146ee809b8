package client

import (
	"cmp"
	"context"
	"io"
	"net/http"

	"incusd/api"
)

// WithVolumeType returns a client whose calls about one existing volume mean a volume of that type, such as
// api.VolumeContainer, instead of a custom one.
func (c *Client) WithVolumeType(kind string) *Client {
	d := *c
	d.volumeType = kind
	return &d
}

// AllStorageVolumes is StorageVolumes for volumes of every type, including the root disks of instances.
func (c *Client) AllStorageVolumes(ctx context.Context, pool string, all bool) ([]api.StorageVolume, error) {
	return list[api.StorageVolume](ctx, c, everywhere(all), "storage-pools", pool, "volumes")
}

// volumePath returns the parts of the URL of a volume, or of something below it.
func (c *Client) volumePath(pool, volume string, below ...string) []string {
	return append([]string{"storage-pools", pool, "volumes", cmp.Or(c.volumeType, api.VolumeCustom), volume}, below...)
}

// StorageVolumeFiles is Files for a custom volume, which may be attached or not.
func (c *Client) StorageVolumeFiles(ctx context.Context, pool, volume string) (io.ReadWriteCloser, error) {
	return c.sftp(ctx, volume, c.path(nil, c.volumePath(pool, volume, "sftp")...))
}

// CopyStorageVolume starts copying a volume or snapshot to the client's project and target. The copy has the source's
// configuration unless post has one.
func (c *Client) CopyStorageVolume(ctx context.Context, pool string, post api.StorageVolumesPost, source api.StorageVolumeSource) (*api.Operation, error) {
	source.Type = "copy"
	body := struct {
		api.StorageVolumesPost
		// Config is null rather than empty if post has none.
		Config map[string]string       `json:"config"`
		Source api.StorageVolumeSource `json:"source"`
	}{post, post.Config, source}
	return c.begin(ctx, http.MethodPost, body, "", "storage-pools", pool, "volumes", api.VolumeCustom)
}

// StorageVolumeSnapshots lists the snapshots of a custom volume, oldest first. Their names are VOLUME/SNAPSHOT.
func (c *Client) StorageVolumeSnapshots(ctx context.Context, pool, volume string) ([]api.StorageVolumeSnapshot, error) {
	return list[api.StorageVolumeSnapshot](ctx, c, nil, c.volumePath(pool, volume, "snapshots")...)
}

// StorageVolumeSnapshot reads a snapshot of a custom volume, and the ETag for UpdateStorageVolumeSnapshot.
func (c *Client) StorageVolumeSnapshot(ctx context.Context, pool, volume, name string) (*api.StorageVolumeSnapshot, string, error) {
	return one[api.StorageVolumeSnapshot](ctx, c, c.volumePath(pool, volume, "snapshots", name)...)
}

// CreateStorageVolumeSnapshot starts a snapshot of a custom volume.
func (c *Client) CreateStorageVolumeSnapshot(ctx context.Context, pool, volume string, post api.StorageVolumeSnapshotsPost) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, post, "", c.volumePath(pool, volume, "snapshots")...)
}

// UpdateStorageVolumeSnapshot replaces the description and expiry of a volume's snapshot.
func (c *Client) UpdateStorageVolumeSnapshot(ctx context.Context, pool, volume, name string, put api.StorageVolumeSnapshotPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, c.volumePath(pool, volume, "snapshots", name)...)
}

// RenameStorageVolumeSnapshot starts renaming a volume's snapshot.
func (c *Client) RenameStorageVolumeSnapshot(ctx context.Context, pool, volume, name, newName string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, api.StorageVolumeSnapshotPost{Name: newName}, "", c.volumePath(pool, volume, "snapshots", name)...)
}

// DeleteStorageVolumeSnapshot starts deleting a volume's snapshot.
func (c *Client) DeleteStorageVolumeSnapshot(ctx context.Context, pool, volume, name string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodDelete, nil, "", c.volumePath(pool, volume, "snapshots", name)...)
}

// RestoreStorageVolume replaces the content of a custom volume with that of its snapshot. Only ctx limits the wait.
func (c *Client) RestoreStorageVolume(ctx context.Context, pool, volume, snapshot string) error {
	_, err := c.query(ctx, 0, http.MethodPut, c.path(nil, c.volumePath(pool, volume)...), map[string]string{"restore": snapshot}, "")
	return err
}

// RebuildStorageVolume starts emptying a custom volume, which keeps its configuration.
func (c *Client) RebuildStorageVolume(ctx context.Context, pool, volume string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, struct{}{}, "", c.volumePath(pool, volume, "rebuild")...)
}
