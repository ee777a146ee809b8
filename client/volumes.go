package client

import (
	"context"
	"io"
	"net/http"

	"incusd/api"
)

// volumePath returns the parts of the URL of a custom volume, or of something below it.
func volumePath(pool, volume string, below ...string) []string {
	return append([]string{"storage-pools", pool, "volumes", api.VolumeCustom, volume}, below...)
}

// StorageVolumeFiles is Files for a custom volume, which may be attached or not.
func (c *Client) StorageVolumeFiles(ctx context.Context, pool, volume string) (io.ReadWriteCloser, error) {
	return c.sftp(ctx, volume, c.path(nil, volumePath(pool, volume, "sftp")...))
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
	return list[api.StorageVolumeSnapshot](ctx, c, nil, volumePath(pool, volume, "snapshots")...)
}

// StorageVolumeSnapshot reads a snapshot of a custom volume, and the ETag for UpdateStorageVolumeSnapshot.
func (c *Client) StorageVolumeSnapshot(ctx context.Context, pool, volume, name string) (*api.StorageVolumeSnapshot, string, error) {
	return one[api.StorageVolumeSnapshot](ctx, c, volumePath(pool, volume, "snapshots", name)...)
}

// CreateStorageVolumeSnapshot starts a snapshot of a custom volume.
func (c *Client) CreateStorageVolumeSnapshot(ctx context.Context, pool, volume string, post api.StorageVolumeSnapshotsPost) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, post, "", volumePath(pool, volume, "snapshots")...)
}

// UpdateStorageVolumeSnapshot replaces the description and expiry of a volume's snapshot.
func (c *Client) UpdateStorageVolumeSnapshot(ctx context.Context, pool, volume, name string, put api.StorageVolumeSnapshotPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, volumePath(pool, volume, "snapshots", name)...)
}

// RenameStorageVolumeSnapshot starts renaming a volume's snapshot.
func (c *Client) RenameStorageVolumeSnapshot(ctx context.Context, pool, volume, name, newName string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, api.StorageVolumeSnapshotPost{Name: newName}, "", volumePath(pool, volume, "snapshots", name)...)
}

// DeleteStorageVolumeSnapshot starts deleting a volume's snapshot.
func (c *Client) DeleteStorageVolumeSnapshot(ctx context.Context, pool, volume, name string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodDelete, nil, "", volumePath(pool, volume, "snapshots", name)...)
}

// RestoreStorageVolume replaces the content of a custom volume with that of its snapshot. Only ctx limits the wait.
func (c *Client) RestoreStorageVolume(ctx context.Context, pool, volume, snapshot string) error {
	_, err := c.query(ctx, 0, http.MethodPut, c.path(nil, volumePath(pool, volume)...), map[string]string{"restore": snapshot}, "")
	return err
}
