package client

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"time"

	"incusd/api"
)

const (
	repositories = "backup-repositories"
	// repositoryTimeout replaces defaultTimeout while the server runs restic, which is slow on a busy host. The server gives up a
	// silent repository much sooner.
	repositoryTimeout = 15 * time.Minute
)

// forRestic returns the client for a request that the server answers only after running restic.
func (c *Client) forRestic() *Client {
	d := *c
	if d.opts.Timeout == defaultTimeout {
		d.opts.Timeout = repositoryTimeout
	}
	return &d
}

// BackupRepositories lists the backup repositories.
func (c *Client) BackupRepositories(ctx context.Context) ([]api.BackupRepository, error) {
	return list[api.BackupRepository](ctx, c, nil, repositories)
}

// BackupRepository returns a backup repository, and the ETag for UpdateBackupRepository.
func (c *Client) BackupRepository(ctx context.Context, name string) (*api.BackupRepository, string, error) {
	return one[api.BackupRepository](ctx, c, repositories, name)
}

// AddBackupRepository opens or initializes a repository, and adds it once all members have opened it.
func (c *Client) AddBackupRepository(ctx context.Context, post api.BackupRepositoriesPost) error {
	return c.forRestic().send(ctx, http.MethodPost, post, "", repositories)
}

// UpdateBackupRepository replaces the writable part of a backup repository.
func (c *Client) UpdateBackupRepository(ctx context.Context, name string, put api.BackupRepositoryPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, repositories, name)
}

// ConnectBackupRepository changes the URL or the credentials of a repository. An empty URL or password stays as it is, and so does
// an empty environment unless the URL changes.
func (c *Client) ConnectBackupRepository(ctx context.Context, name string, connection api.BackupConnection) error {
	return c.forRestic().send(ctx, http.MethodPut, connection, "", repositories, name, "connection")
}

// RemoveBackupRepository makes the cluster forget a repository. The backups in it stay.
func (c *Client) RemoveBackupRepository(ctx context.Context, name string) error {
	return c.send(ctx, http.MethodDelete, nil, "", repositories, name)
}

// SetBackupRepositoryState performs api.RepositoryPause or api.RepositoryResume.
func (c *Client) SetBackupRepositoryState(ctx context.Context, name, action string) error {
	return c.send(ctx, http.MethodPost, api.BackupRepositoryStatePost{Action: action}, "", repositories, name, "state")
}

// RunOnBackupRepository begins one of the other actions, and returns its operation.
func (c *Client) RunOnBackupRepository(ctx context.Context, name string, post api.BackupRepositoryStatePost) (*api.Operation, error) {
	return c.forRestic().begin(ctx, http.MethodPost, post, "", repositories, name, "state")
}

// OffsiteBackups lists the backups of the client's project, or of all projects, in a repository. The oldest is the first.
func (c *Client) OffsiteBackups(ctx context.Context, repository string, allProjects bool) ([]api.OffsiteBackup, error) {
	return list[api.OffsiteBackup](ctx, c.forRestic(), everywhere(allProjects), repositories, repository, "backups")
}

// CreateOffsiteBackup begins a backup of an instance or a custom volume. The metadata of the finished operation have the
// api.OffsiteBackup under "backup".
func (c *Client) CreateOffsiteBackup(ctx context.Context, repository, subjectID string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, api.OffsiteBackupsPost{SubjectID: subjectID}, "", repositories, repository, "backups")
}

// DeleteOffsiteBackups begins the deletion of the backups with these complete IDs.
func (c *Client) DeleteOffsiteBackups(ctx context.Context, repository string, ids []string) (*api.Operation, error) {
	reply, err := c.forRestic().Query(ctx, http.MethodDelete, c.path(url.Values{"id": ids}, repositories, repository, "backups"), nil, "")
	if err != nil {
		return nil, err
	}
	return reply.Operation()
}

// RestoreOffsiteBackup begins a restore into the client's project. The client's target is the member for new data.
func (c *Client) RestoreOffsiteBackup(ctx context.Context, repository, id string, post api.OffsiteRestorePost) (*api.Operation, error) {
	return c.forRestic().begin(ctx, http.MethodPost, post, "", repositories, repository, "backups", id, "restore")
}

// A BackupPath names a file in a backup.
type BackupPath struct {
	// Repository and ID are those of the api.OffsiteBackup.
	Repository, ID string
	// VolumeID, if set, selects one of the Volumes of an instance's backup.
	VolumeID string
	// Path is within the volume, or else as the container sees it.
	Path string
}

func (c *Client) backupPath(at BackupPath, resource string) string {
	query := url.Values{"path": {at.Path}}
	if at.VolumeID != "" {
		query.Set("volume", at.VolumeID)
	}
	return c.path(query, repositories, at.Repository, "backups", at.ID, resource)
}

// OffsiteBackupFiles lists a directory of a backup, or describes another file.
func (c *Client) OffsiteBackupFiles(ctx context.Context, at BackupPath) ([]api.BackupFile, error) {
	var files []api.BackupFile
	_, err := c.forRestic().get(ctx, c.backupPath(at, "files"), &files)
	return files, err
}

// ReadOffsiteBackupFile calls read with the content of a regular file in a backup. A truncated response fails the reader.
func (c *Client) ReadOffsiteBackupFile(ctx context.Context, at BackupPath, read func(http.Header, io.Reader) error) error {
	return c.download(ctx, c.backupPath(at, "content"), func(resp *http.Response) error {
		c.reportWarnings(resp)
		return read(resp.Header, resp.Body)
	})
}

// BackupStatuses says how the instances and custom volumes of the client's project, or of all projects, are backed up.
func (c *Client) BackupStatuses(ctx context.Context, allProjects bool) ([]api.BackupStatus, error) {
	var statuses []api.BackupStatus
	_, err := c.get(ctx, c.path(everywhere(allProjects), "backup-status"), &statuses)
	return statuses, err
}

// ReadClusterBackup calls read with a backup of a cluster's state from a repository, and with the ID of that repository. It works
// only over the unix socket.
func (c *Client) ReadClusterBackup(
	ctx context.Context, post api.ClusterBackupPost, read func(repositoryID string, r io.Reader) error,
) error {
	req, err := c.request(ctx, http.MethodPost, "/internal/cluster/offsite-backup", post, "")
	if err != nil {
		return err
	}
	return c.receive(ctx, req, func(resp *http.Response) error {
		c.reportWarnings(resp)
		return read(resp.Header.Get(api.RepositoryIDHeader), resp.Body)
	})
}
