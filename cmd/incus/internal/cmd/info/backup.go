package info

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// writeBackupStatus prints how an instance is backed up, if it has a repository. It prints nothing if the server cannot tell.
func writeBackupStatus(ctx context.Context, a *cli.App, c *client.Client, i *api.InstanceFull) {
	statuses, _ := c.BackupStatuses(ctx, false)
	n := slices.IndexFunc(statuses, func(s api.BackupStatus) bool { return s.Type == api.BackupOfInstance && s.Name == i.Name })
	if n < 0 || statuses[n].Excluded || statuses[n].Repository == "" {
		return
	}
	s := statuses[n]
	fmt.Fprintln(a.Stdout)
	outline{w: a.Stdout}.section("Backup", func(o outline) {
		o.line("Repository", s.Repository)
		o.line("Schedule", s.Schedule)
		o.line("Last backup", cmp.Or(a.FormatTime(s.LastBackupAt), "none"))
		o.line("Problem", s.Problem)
		if len(s.OmittedDisks) > 0 {
			o.line("Content", cli.IncompleteBackup(s.OmittedDisks))
		}
	})
}
