package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

func sizeCell(f table.Format, bytes int64) string {
	if f.Raw {
		return strconv.FormatInt(bytes, 10)
	}
	return textfmt.Size(bytes)
}

func backupColumns(a *cli.App, f table.Format) []listing.Column[api.OffsiteBackup] {
	return []listing.Column[api.OffsiteBackup]{
		{Key: 'e', Title: "PROJECT", Cell: func(b api.OffsiteBackup) string { return printable(b.Project) }},
		{Key: 'i', Title: "ID", Cell: shortID},
		{Key: 'n', Title: "NAME", Cell: func(b api.OffsiteBackup) string { return label(b.BackupSubject) }},
		{Key: 't', Title: "TYPE", Cell: func(b api.OffsiteBackup) string {
			switch {
			case b.Defect != "":
				return b.Type + " (" + printable(b.Defect) + ")"
			case b.Foreign:
				return b.Type + " (foreign)"
			case len(b.OmittedDisks) > 0:
				return b.Type + " (incomplete)"
			}
			return b.Type
		}},
		{Key: 'd', Title: "TAKEN AT", Cell: func(b api.OffsiteBackup) string { return a.FormatTime(b.CreatedAt) }},
		{Key: 'v', Title: "VOLUMES", Cell: func(b api.OffsiteBackup) string {
			return strings.Join(cli.NamesOf(b.Volumes, label), f.Separator())
		}},
		{Key: 's', Title: "SIZE", Cell: func(b api.OffsiteBackup) string { return sizeCell(f, b.Size) }},
		{Key: 'a', Title: "ADDED", Cell: func(b api.OffsiteBackup) string { return sizeCell(f, b.Added) }},
		{Key: 'r', Title: "REPOSITORY", Cell: func(b api.OffsiteBackup) string { return b.Repository }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var s selection
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list [<remote>:][<instance>]", Aliases: []string{"ls"}, Short: "List backups",
		Long: "List backups, oldest first, also those of deleted instances and volumes.\n\n" +
			"A name selects the backups of its current bearer, also under former names, and all that carry the name.\n" +
			"A foreign backup was written by another cluster. The type also shows a defect, such as \"truncated\";\n" +
			"such a backup is restored only by its ID. An incomplete backup lacks a writable host path, and is\n" +
			"restored as usual.\n\n" + listing.ColumnHelp(backupColumns(a, table.Format{})),
		Example: "  incus backup list\n  incus backup list web\n  incus backup list --volume local/data",
		Args:    cli.ArgsRange(0, 1),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		list, err := listing.NewFunc(flags.WithProject(cmd), func(f table.Format) []listing.Column[api.OffsiteBackup] {
			return backupColumns(a, f)
		})
		if err != nil {
			return err
		}
		list.Format.Unsorted = true
		c, name, err := a.Connect(cli.Arg(args, 0))
		if err != nil {
			return err
		}
		wanted, err := s.parse(name)
		if err != nil && (name != "" || s.isVolume) {
			return err
		}
		cat, err := readPartialCatalog(cmd.Context(), c, s.repository, flags.AllProjects)
		if err != nil {
			return err
		}
		backups, statuses := cat.backups, cat.statuses
		if name != "" {
			backups, statuses = backupsOf(cat.history(wanted)), namesakes(statuses, wanted)
		}
		if err := list.Print(a, backups); err != nil {
			return err
		}
		reportUnscheduled(a, statuses)
		return cat.checkComplete()
	}
	s.register(a, cmd)
	flags.Register(cmd, "intdvsar")
	flags.Optional = "avs"
	flags.RegisterAllProjects(cmd)
	return cmd
}

func backupsOf(versions []version) []api.OffsiteBackup {
	backups := make([]api.OffsiteBackup, len(versions))
	for n, v := range versions {
		backups[n] = v.backup
	}
	return slices.CompactFunc(backups, func(a, b api.OffsiteBackup) bool { return a.ID == b.ID })
}

// reportUnscheduled names the instances and volumes that are neither backed up by a schedule nor excluded.
func reportUnscheduled(a *cli.App, statuses []api.BackupStatus) {
	const maxNames = 20
	for _, kind := range [][2]string{{api.BackupOfInstance, "Instances"}, {api.BackupOfVolume, "Volumes"}} {
		var names []string
		for _, s := range statuses {
			if s.Type == kind[0] && s.Unprotected {
				names = append(names, strings.TrimPrefix(describe(s.Project, s.BackupSubject), s.Type+" "))
			}
		}
		if len(names) > maxNames {
			names = append(names[:maxNames], fmt.Sprintf("and %d more", len(names)-maxNames))
		}
		if len(names) > 0 {
			a.Noticef("%s without %s: %s", kind[1], api.BackupsSchedule, strings.Join(names, ", "))
		}
	}
}

func statusCommand(a *cli.App) *cobra.Command {
	columns := []listing.Column[api.BackupStatus]{
		{Key: 'e', Title: "PROJECT", Cell: func(s api.BackupStatus) string { return s.Project }},
		{Key: 'n', Title: "NAME", Cell: func(s api.BackupStatus) string { return label(s.BackupSubject) }},
		{Key: 't', Title: "TYPE", Cell: func(s api.BackupStatus) string { return s.Type }},
		{Key: 'L', Title: "LOCATION", Cell: func(s api.BackupStatus) string { return s.Location }},
		{Key: 'r', Title: "REPOSITORY", Cell: func(s api.BackupStatus) string { return s.Repository }},
		{Key: 's', Title: "SCHEDULE", Cell: func(s api.BackupStatus) string { return s.Schedule }},
		{Key: 'b', Title: "LAST BACKUP", Cell: func(s api.BackupStatus) string { return a.FormatTime(s.LastBackupAt) }},
	}
	includedIn := map[string][]string{} // the names of instances, by volume ID
	columns = append(columns, listing.Column[api.BackupStatus]{Key: 'm', Title: "MESSAGE", Cell: func(s api.BackupStatus) string {
		return statusMessage(s, includedIn[s.SubjectID])
	}})
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "status [<remote>:]", Short: "Show how instances and volumes are backed up",
		Long: "Show how instances and volumes are backed up.\n\n" +
			"The last backup is the latest one in its repository or, without one, in any repository.\n" +
			"The command does not access the repositories; incus backup verify does.\n\n" +
			listing.ColumnHelp(columns),
		Example: "  incus backup status --all-projects", Args: cli.ArgsRange(0, 1), ValidArgsFunction: a.CompleteRemotes(),
		RunE: listing.RunAll(a, &flags, columns, func(ctx context.Context, c *client.Client) ([]api.BackupStatus, error) {
			statuses, err := c.BackupStatuses(ctx, flags.AllProjects)
			for _, s := range filter(statuses, func(s api.BackupStatus) bool { return !s.Excluded && !s.Unprotected }) {
				for _, id := range s.VolumeIDs {
					includedIn[id] = append(includedIn[id], s.Name)
				}
			}
			return statuses, err
		}),
	}
	flags.Register(cmd, "ntrsbm")
	flags.Optional = "ts"
	flags.RegisterAllProjects(cmd)
	return cmd
}

// statusMessage returns what matters most about a subject. includedIn names the scheduled instances whose backups include it.
func statusMessage(s api.BackupStatus, includedIn []string) string {
	switch {
	case s.LacksData:
		return "has no data; see incus backup restore --missing"
	case s.Problem != "":
		return printable(s.Problem)
	case s.Excluded:
		return "excluded"
	case len(s.OmittedDisks) > 0:
		return cli.IncompleteBackup(s.OmittedDisks)
	case s.Unprotected:
		return "no schedule"
	case len(includedIn) > 0:
		return "part of the backups of " + strings.Join(includedIn, ", ")
	}
	return ""
}
