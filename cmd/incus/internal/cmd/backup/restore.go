package backup

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

type restoreFlags struct {
	selection
	as, target, pool       string
	config, devices        []string
	diskOnly, yes, missing bool
}

func restoreCommand(a *cli.App) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use: "restore [<remote>:][<instance>] [<ID>]", Short: "Restore an instance or a volume from a backup",
		Long: "Restore an instance or a volume from its latest backup, or from the one whose ID begins with <ID>.\n\n" +
			"An existing instance gets the configuration, the root disk and the volumes of the backup; on a terminal,\n" +
			"the command asks first. A deleted instance is created again, and started if it ran. --as creates a\n" +
			"stopped copy with new addresses and its own volumes.\n\n" +
			"After \"incus admin cluster restore\", --missing restores all instances and volumes that have no data, and\n" +
			"those that are newer than the cluster state, in all projects or in --project. It can be repeated.",
		Example: "  incus backup restore web\n  incus backup restore web 4f2a9c1e --as web2\n  incus backup restore --volume local/data\n" +
			"  incus backup restore --missing",
		Args: cli.ArgsRange(0, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.Connect(cli.Arg(args, 0))
			switch {
			case err != nil:
				return err
			case f.missing == (name != ""), f.missing && len(args) > 1:
				return usageError(cmd, "Name either an instance, a volume with --volume, or --missing")
			case !f.missing:
				return f.restoreNamed(cmd.Context(), a, c, name, cli.Arg(args, 1))
			}
			for _, flag := range []string{"as", "config", "device", "diskonly", "storage", "volume"} {
				if cmd.Flags().Changed(flag) {
					return usageError(cmd, "--"+flag+" cannot be used with --missing")
				}
			}
			return restoreMissing(cmd.Context(), a, c, f.repository, f.target, coversAllProjects(cmd))
		},
	}
	f.register(a, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.as, "as", "", "Restore a copy called `NAME`, and leave the original alone")
	flags.StringVarP(&f.pool, "storage", "s", "", "Storage `POOL` for a new instance or volume")
	flags.StringArrayVarP(&f.config, "config", "c", nil, "Override a key of a new instance or volume, as `KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.devices, "device", "d", nil, "Override a device option of a new instance, as `DEVICE,KEY=VALUE` (repeatable)")
	flags.BoolVar(&f.diskOnly, "diskonly", false, "Keep the configuration of the existing instance")
	flags.BoolVarP(&f.yes, "yes", "y", false, "Do not prompt for confirmation")
	flags.BoolVar(&f.missing, "missing", false, "Restore everything that a restored cluster lacks")
	a.AddTargetFlag(cmd, &f.target)
	cmd.Flag("target").Usage = "Restore on `MEMBER`; with --missing, only what has no member"
	return cmd
}

func (f *restoreFlags) restoreNamed(ctx context.Context, a *cli.App, c *client.Client, name, id string) error {
	wanted, err := f.parse(name)
	if err != nil {
		return err
	}
	config, configErr := cli.ParseKeyValues(f.config)
	devices, devicesErr := parseDevices(f.devices)
	if err := cmp.Or(configErr, devicesErr); err != nil {
		return err
	}
	cat, err := readCatalog(ctx, c, f.repository, false)
	if err != nil {
		return err
	}
	existing, err := findExisting(cat.statuses, wanted, f.target)
	if err != nil {
		return err
	}
	history := cat.history(wanted)
	from, err := choose(history, wanted, existing, id)
	if err != nil {
		return err
	}
	if id == "" {
		cat.warnOfLater(a, from)
	}
	if latest := history[len(history)-1]; id == "" && !latest.backup.Foreign && latest.subject.SubjectID != from.subject.SubjectID {
		a.Warnf("the later %s is of another %s; to restore that one, add its ID", describeBackup(a, latest.backup), describe("", wanted))
	}
	post := from.request(cmp.Or(f.as, wanted.Name))
	post.Copy, post.DiskOnly, post.Pool, post.Config, post.Devices = f.as != "", f.diskOnly, f.pool, config, devices
	post.Replace = existing != nil && !existing.LacksData && !post.Copy
	if post.Pool == "" && wanted.Pool != from.subject.Pool { // the volume has moved to another pool since
		post.Pool = wanted.Pool
	}
	if post.Replace {
		if err := f.confirmReplacement(ctx, a, cat.statuses, *existing, from, id != ""); err != nil {
			return err
		}
	}
	if c, err = cli.WithTarget(ctx, c, f.target); err != nil {
		return err
	}
	restored := api.BackupSubject{Name: post.Name}
	if f.isVolume {
		restored.Pool = cmp.Or(f.pool, wanted.Pool)
	}
	return restore(ctx, a, c, from.backup, post, describe("", restored))
}

// confirmReplacement asks only on a terminal, so that scripts can restore a backup as they restore a snapshot.
func (f *restoreFlags) confirmReplacement(
	ctx context.Context, a *cli.App, statuses []api.BackupStatus, existing api.BackupStatus, from version, isChosen bool,
) error {
	what := "the " + describe(existing.Project, existing.BackupSubject)
	if from.backup.Foreign && !isChosen {
		return api.Errorf(api.Conflict, "Only another cluster has backups under the name of %s", what).
			WithHint("to replace its data by the latest one, add the ID %s; or restore a copy with --as NAME", shortID(from.backup))
	}
	if from.subject.SubjectID != existing.SubjectID {
		a.Warnf("the %s is not of %s, but of another one that had that name", describeBackup(a, from.backup), what)
	}
	if !f.isVolume && len(from.backup.Volumes) > 0 {
		currentLabel := func(v api.BackupSubject) string { return label(statusOf(statuses, v).BackupSubject) }
		what += " and its volumes " + strings.Join(cli.NamesOf(from.backup.Volumes, currentLabel), ", ")
	}
	question := fmt.Sprintf("This replaces %s by the %s. All later changes are lost.\nDo you want to proceed? (yes/no): ",
		what, describeBackup(a, from.backup))
	return a.ConfirmUnless(ctx, f.yes || !a.StdinIsTerminal, question)
}

// restore sends a request, and waits for its end. name describes what is restored.
func restore(ctx context.Context, a *cli.App, c *client.Client, b api.OffsiteBackup, post api.OffsiteRestorePost, name string) error {
	op, err := c.RestoreOffsiteBackup(ctx, b.Repository, b.ID, post)
	if err == nil {
		_, err = a.WaitOrCancel(ctx, c, op, "Restoring "+name)
	}
	return a.ReportSuccess(err, "Restored %s from %s", name, describeBackup(a, b))
}

func parseDevices(overrides []string) (map[string]api.ConfigMap, error) {
	devices := map[string]api.ConfigMap{}
	for _, override := range overrides {
		name, pair, _ := strings.Cut(override, ",")
		key, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" || key == "" {
			return nil, api.Errorf(api.BadRequest, "Invalid device setting %q", override).WithHint("use DEVICE,KEY=VALUE: root,size=10GiB")
		}
		if devices[name] == nil {
			devices[name] = api.ConfigMap{}
		}
		devices[name][key] = value
	}
	return devices, nil
}
