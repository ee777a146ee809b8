package admin

import (
	"bytes"
	"context"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/kit"
)

// maxStateLag is how much older than the other backups the latest cluster state can be while all is well.
const maxStateLag = 2 * time.Hour

// restoreFromKit restores the cluster state from the repository of a recovery kit, and connects that repository as the kit says.
func (f *restoreFlags) restoreFromKit(ctx context.Context, a *cli.App) error {
	if cli.IsStream(f.kit, a.Stdin) && !f.yes {
		return errStdinIsTaken("kit")
	}
	connection, err := kit.Read(a, f.kit)
	if err != nil {
		return err
	}
	c := a.ConnectLocal()
	var state bytes.Buffer
	var repositoryID string
	progress := a.NewTransfer("Downloading the cluster state", 0)
	err = c.ReadClusterBackup(ctx, api.ClusterBackupPost{Connection: connection, ID: f.backupID}, func(id string, r io.Reader) error {
		repositoryID = id
		_, err := io.Copy(io.MultiWriter(&state, progress), r)
		return err
	})
	progress.Clear()
	if err != nil {
		return err
	}
	done, err := f.restore(ctx, a, &state)
	if err != nil {
		return err
	}
	name, err := reconnect(ctx, c, repositoryID, connection)
	if err != nil {
		return api.Errorf(api.AsError(err).Reason, "The cluster is restored, but its backup repository is not connected: %v", err).
			WithHint("run incus backup repo connect %s --kit %s, and then incus backup restore --missing", name, f.kit)
	}
	warnOfOldState(ctx, a, c, name, done.CreatedAt)
	a.Infof("Next, restore the instances and volumes: incus backup restore --missing")
	return nil
}

// reconnect gives the repository with an ID a connection, because the restored one may be outdated. It returns the repository's name,
// or a placeholder.
func reconnect(ctx context.Context, c *client.Client, id string, connection api.BackupConnection) (string, error) {
	repositories, err := c.BackupRepositories(ctx)
	if err != nil {
		return "NAME", err
	}
	n := slices.IndexFunc(repositories, func(r api.BackupRepository) bool { return r.ID == id })
	if n < 0 {
		return "NAME", api.Errorf(api.NotFound, "the backup was copied from another repository; add this one with incus backup repo add")
	}
	return repositories[n].Name, c.ConnectBackupRepository(ctx, repositories[n].Name, connection)
}

// warnOfOldState warns if the cluster has taken backups long after the state that is restored.
func warnOfOldState(ctx context.Context, a *cli.App, c *client.Client, repository string, stateTime time.Time) {
	backups, err := c.OffsiteBackups(ctx, repository, true)
	if err != nil {
		a.Warnf("cannot list the backups: %v", err)
	}
	for _, b := range slices.Backward(backups) {
		if b.Type != api.BackupOfCluster && !b.Foreign && b.Defect == "" && b.CreatedAt.Sub(stateTime) > maxStateLag {
			a.Warnf("the cluster state is from %s, but instances or volumes were backed up until %s; "+
				"changes of their configuration in between are not restored", a.FormatTime(stateTime), a.FormatTime(b.CreatedAt))
			return
		}
	}
}
