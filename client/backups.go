package client

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"incusd/api"
)

const binaryType = "application/octet-stream"

// ExportInstance streams the archive of an instance to w. After an error, w does not have a complete archive. Only ctx
// limits the time.
func (c *Client) ExportInstance(ctx context.Context, name string, post api.InstanceBackupsPost, w io.Writer) error {
	return c.copyArchive(ctx, http.MethodPost, post, w, "instances", name, "backups")
}

// ExportStorageVolume is ExportInstance for a custom volume.
func (c *Client) ExportStorageVolume(ctx context.Context, pool, name string, post api.StorageVolumeBackupsPost, w io.Writer) error {
	return c.copyArchive(ctx, http.MethodPost, post, w, c.volumePath(pool, name, "backups")...)
}

func (c *Client) copyArchive(ctx context.Context, method string, body any, w io.Writer, parts ...string) error {
	req, err := c.request(ctx, method, c.path(nil, parts...), body, "")
	if err != nil {
		return err
	}
	req.Header.Set("Accept", binaryType)
	req.Header.Set("TE", "trailers")
	return c.receive(ctx, req, func(resp *http.Response) error {
		if resp.StatusCode != http.StatusOK { // such as the error page of a proxy
			return api.Errorf(api.Unavailable, "The server responded with %q instead of an archive", resp.Status)
		}
		to := &sink{w: w}
		_, err := io.Copy(to, resp.Body)
		switch {
		case err == nil:
			return outcomeOf(resp)
		case to.err != nil:
			return err
		case ctx.Err() != nil:
			return ended(ctx)
		}
		return errInterrupted(err.Error())
	})
}

// outcomeOf returns the error in the trailer of a response that has been read. Servers that announce no trailer abort the
// response after an error.
func outcomeOf(resp *http.Response) error {
	_, announced := resp.Trailer[api.OutcomeTrailer]
	outcome := resp.Trailer.Get(api.OutcomeTrailer)
	if !announced || outcome == api.OutcomeComplete {
		return nil
	}
	var failure api.Error
	text, err := base64.StdEncoding.DecodeString(outcome)
	if err != nil || json.Unmarshal(text, &failure) != nil {
		return errInterrupted("the server has not confirmed its end")
	}
	return &failure
}

func errInterrupted(cause string) error {
	return api.Errorf(api.Unavailable, "The export was interrupted: %s", cause).
		WithHint("check the connection and the server's log, and export again")
}

// ImportOptions change an instance that is imported. Values cannot contain white space.
type ImportOptions struct {
	// Name and Pool replace those in the archive.
	Name, Pool string
	// Config has KEY=VALUE items, and Devices DEVICE,KEY=VALUE items. An empty value unsets a key.
	Config, Devices []string
}

// ImportInstance uploads an archive, and returns the operation that creates an instance from it. Only ctx limits the time.
func (c *Client) ImportInstance(ctx context.Context, archive io.Reader, o ImportOptions) (*api.Operation, error) {
	for _, item := range slices.Concat(o.Config, o.Devices) {
		if strings.ContainsFunc(item, unicode.IsSpace) {
			return nil, api.Errorf(api.BadRequest, "The override %q contains white space", item).WithHint("set that key after the import")
		}
	}
	return c.importArchive(ctx, archive, map[string]string{
		"X-Incus-name": o.Name, "X-Incus-pool": o.Pool, "X-Incus-config": strings.Join(o.Config, " "), "X-Incus-devices": strings.Join(o.Devices, " "),
	}, "instances")
}

// ImportStorageVolume is ImportInstance for a custom volume. An empty name means that in the archive.
func (c *Client) ImportStorageVolume(ctx context.Context, pool, name string, archive io.Reader) (*api.Operation, error) {
	return c.importArchive(ctx, archive, map[string]string{"X-Incus-name": name}, "storage-pools", pool, "volumes", api.VolumeCustom)
}

func (c *Client) importArchive(ctx context.Context, archive io.Reader, options map[string]string, parts ...string) (*api.Operation, error) {
	header := http.Header{"Content-Type": {binaryType}}
	for key, value := range options {
		if value != "" {
			header.Set(key, value)
		}
	}
	reply, err := c.upload(ctx, http.MethodPost, c.path(nil, parts...), header, archive)
	if err != nil {
		return nil, err
	}
	return reply.Operation()
}

// Backups manages the stored backups of one instance or custom volume. B is the type of a backup, and Post that of the
// request for a new one.
type Backups[B, Post any] struct {
	client *Client
	path   []string
}

// InstanceBackups returns the stored backups of an instance.
func (c *Client) InstanceBackups(instance string) Backups[api.InstanceBackup, api.InstanceBackupsPost] {
	return Backups[api.InstanceBackup, api.InstanceBackupsPost]{c, []string{"instances", instance, "backups"}}
}

// StorageVolumeBackups returns the stored backups of a custom volume.
func (c *Client) StorageVolumeBackups(pool, volume string) Backups[api.StorageVolumeBackup, api.StorageVolumeBackupsPost] {
	return Backups[api.StorageVolumeBackup, api.StorageVolumeBackupsPost]{c, c.volumePath(pool, volume, "backups")}
}

func (b Backups[B, Post]) below(parts ...string) []string { return slices.Concat(b.path, parts) }

// List returns the backups, oldest first.
func (b Backups[B, Post]) List(ctx context.Context) ([]B, error) {
	return list[B](ctx, b.client, nil, b.path...)
}

// Get returns one backup.
func (b Backups[B, Post]) Get(ctx context.Context, name string) (*B, error) {
	backup, _, err := one[B](ctx, b.client, b.below(name)...)
	return backup, err
}

// Create stores a new backup. The resource "backups" of the operation has its URL.
func (b Backups[B, Post]) Create(ctx context.Context, post Post) (*api.Operation, error) {
	return b.client.begin(ctx, http.MethodPost, post, "", b.path...)
}

// Rename renames a backup.
func (b Backups[B, Post]) Rename(ctx context.Context, name, newName string) (*api.Operation, error) {
	return b.client.begin(ctx, http.MethodPost, api.BackupPost{Name: newName}, "", b.below(name)...)
}

// Delete deletes a backup.
func (b Backups[B, Post]) Delete(ctx context.Context, name string) (*api.Operation, error) {
	return b.client.begin(ctx, http.MethodDelete, nil, "", b.below(name)...)
}

// Export writes the archive of a backup to w, like ExportInstance.
func (b Backups[B, Post]) Export(ctx context.Context, name string, w io.Writer) error {
	return b.client.copyArchive(ctx, http.MethodGet, nil, w, b.below(name, "export")...)
}
