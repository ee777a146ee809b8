package backup

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
)

type repoResource = resource.Type[api.BackupRepository, api.BackupRepositoryPut]

func repoType(a *cli.App) *repoResource {
	return &repoResource{
		App: a, Path: "backup repo", Noun: "backup repository", Argument: "<repository>",
		ExampleName: "offsite", ExamplePair: "limits.upload=10MB",
		ExampleYAML:   "description: Bucket in another region\nconfig:\n  limits.upload: 10MB\n",
		DeletedFormat: "Backup repository %s removed; its backups are not deleted",
		Get:           (*client.Client).BackupRepository,
		Put:           (*client.Client).UpdateBackupRepository,
		Delete:        (*client.Client).RemoveBackupRepository,
		Writable:      func(r *api.BackupRepository) *api.BackupRepositoryPut { return &r.BackupRepositoryPut },
		Config:        func(r *api.BackupRepositoryPut) *api.ConfigMap { return &r.Config },
		Names:         cli.NamesIn("backup-repositories"),
	}
}

// repoCommand returns "incus backup repo".
func repoCommand(a *cli.App) *cobra.Command {
	r := repoType(a)
	remove := r.DeleteCommand()
	remove.Use, remove.Aliases, remove.Example = r.Usage("remove")+"...", []string{"rm"}, r.Example("remove", "")
	remove.Short = "Remove backup repositories from the cluster"
	remove.Long = remove.Short + ".\n\nThe backups stay in a repository, and its recovery kit adds it again."
	cmd := cli.NewGroup("repo", "Manage backup repositories",
		addCommand(r), connectCommand(r), repoListCommand(a), remove,
		r.ShowCommand(), r.GetCommand(), r.SetCommand(), r.UnsetCommand(), r.EditCommand(),
		kitCommand(r), confirmCommand(r),
		stateCommand(r, api.RepositoryMakeDefault, "Make a backup repository the default",
			"It gets a daily backup of every instance and volume in all projects, and the images that cannot be\n"+
				"downloaded again. The keys backups.repository, backups.schedule, backups.keep and backups.exclude\n"+
				"override that. The default retention expires only the backups of the default schedule.",
			"Backup repository %s is the default.\n"+defaultNotice),
		acknowledgeCommand(r),
		stateCommand(r, api.RepositoryPause, "Stop writing to a backup repository",
			"No backup is taken, verified or deleted until it is resumed. Restores still work.", "Backup repository %s paused"),
		stateCommand(r, api.RepositoryResume, "Resume writing to a backup repository",
			"A restored cluster pauses its repositories. Resuming claims a repository: the original cluster then\n"+
				"stops writing to it. Do not resume in a drill.",
			"Backup repository %s resumed"))
	cmd.Aliases = []string{"repository"}
	return cmd
}

const defaultNotice = "It backs up everything that is not excluded, starting now; see incus backup status --all-projects"

func acknowledgeCommand(r *repoResource) *cobra.Command {
	cmd := r.Command(r.Usage(api.RepositoryAcknowledge), "Give up the backups that have vanished from a repository", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			op, err := c.RunOnBackupRepository(ctx, name, api.BackupRepositoryStatePost{Action: api.RepositoryAcknowledge})
			if err == nil {
				op, err = r.App.WaitOrCancel(ctx, c, op, "Listing "+name)
			}
			if err != nil {
				return err
			}
			count, _ := op.Metadata["acknowledged"].(float64)
			r.App.Infof("Vanished backups acknowledged: %.0f", count)
			return nil
		})
	cmd.Long = cmd.Short + ".\n\n" +
		"After backups were deleted with restic, or lost, incus backup verify fails and names them until you run this\n" +
		"command. It deletes nothing."
	cmd.Example = r.Example(api.RepositoryAcknowledge, "")
	return cmd
}

func stateCommand(r *repoResource, action, short, details, doneFormat string) *cobra.Command {
	cmd := r.Command(r.Usage(action), short, 1, 1, func(ctx context.Context, c *client.Client, name string, _ []string) error {
		return r.App.ReportSuccess(c.SetBackupRepositoryState(ctx, name, action), doneFormat, name)
	})
	cmd.Long, cmd.Example = short+".\n\n"+details, r.Example(action, "")
	return cmd
}

func repoListCommand(a *cli.App) *cobra.Command {
	columns := []listing.Column[api.BackupRepository]{
		{Key: 'n', Title: "NAME", Cell: func(r api.BackupRepository) string { return r.Name }},
		{Key: 'D', Title: "DEFAULT", Cell: func(r api.BackupRepository) string { return cli.YesNo(r.Default) }},
		{Key: 'u', Title: "URL", Cell: func(r api.BackupRepository) string { return r.URL }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(r api.BackupRepository) string { return r.Description }},
		{Key: 'b', Title: "CLUSTER BACKUP", Cell: func(r api.BackupRepository) string { return a.FormatTime(r.ClusterBackupAt) }},
		{Key: 'c', Title: "CHECKED", Cell: func(r api.BackupRepository) string { return a.FormatTime(r.CheckedAt) }},
		{Key: 't', Title: "RESTORE TESTED", Cell: func(r api.BackupRepository) string { return a.FormatTime(r.RestoreTestedAt) }},
		{Key: 'p', Title: "PROBLEMS", Cell: func(r api.BackupRepository) string { return strings.Join(r.Problems, "\n") }},
	}
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list [<remote>:]", Aliases: []string{"ls"}, Short: "List backup repositories",
		Long: "List backup repositories.\n\n" + listing.ColumnHelp(columns), Example: "  incus backup repo list",
		Args: cli.ArgsRange(0, 1), ValidArgsFunction: a.CompleteRemotes(),
		RunE: listing.RunAll(a, &flags, columns, func(ctx context.Context, c *client.Client) ([]api.BackupRepository, error) {
			return c.BackupRepositories(ctx)
		}),
	}
	flags.Register(cmd, "nDubcp")
	flags.Optional = "u"
	return cmd
}
