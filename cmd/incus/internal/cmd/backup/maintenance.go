package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// runOn starts an operation on a repository, and waits for its end.
func runOn(ctx context.Context, a *cli.App, c *client.Client, repository string, post api.BackupRepositoryStatePost, title string) error {
	op, err := c.RunOnBackupRepository(ctx, repository, post)
	if err == nil {
		_, err = a.WaitOrCancel(ctx, c, op, title)
	}
	return err
}

func verifyCommand(a *cli.App) *cobra.Command {
	r := repoType(a)
	post := api.BackupRepositoryStatePost{Action: api.RepositoryVerify}
	cmd := r.Command(r.Usage("verify"), "Read and check all data of a backup repository", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			done := "Backup repository %s is intact"
			if post.Restore {
				done += ", and its latest backups can be restored"
			}
			return a.ReportSuccess(runOn(ctx, a, c, name, post, "Verifying "+name), done, name)
		})
	cmd.Long = cmd.Short + ".\n\nBackups wait meanwhile. The command also fails if any backup has vanished, or if the latest one of\n" +
		"an existing or lost instance or volume is truncated or dated in the future. With --restore, each latest backup\n" +
		"is then restored into a temporary volume of the real size, and compared with the repository."
	cmd.Example = "  incus backup verify offsite\n  incus backup verify offsite --restore --storage local"
	cmd.Flags().BoolVar(&post.Restore, "restore", false, "Also try to restore the latest backups")
	cmd.Flags().StringVarP(&post.Pool, "storage", "s", "", "Storage `POOL` for all temporary volumes; the sizes of other pools' volumes are not tested")
	return cmd
}

func pruneCommand(a *cli.App) *cobra.Command {
	r := repoType(a)
	cmd := r.Command(r.Usage("prune"), "Delete expired backups, and free their space", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			err := runOn(ctx, a, c, name, api.BackupRepositoryStatePost{Action: api.RepositoryPrune}, "Pruning "+name)
			return a.ReportSuccess(err, "Backup repository %s pruned", name)
		})
	cmd.Long = cmd.Short + ".\n\nThe command checks the structure of the repository, and then applies backups.keep, default.keep and\n" +
		"cluster.keep, as the scheduled maintenance does."
	cmd.Example = "  incus backup prune offsite"
	return cmd
}

func deleteCommand(a *cli.App) *cobra.Command {
	var s selection
	var all, yes bool
	cmd := &cobra.Command{
		Use: "delete [<remote>:]<ID>...", Aliases: []string{"rm"}, Short: "Delete backups",
		Long: "Delete backups by their IDs or, with --all, all backups of the named instance or volume.\n\n" +
			"A name means the existing instance or volume, or else the deleted one. Backups of others with that name stay.\n" +
			"The command lists the backups, and asks for confirmation. The next prune frees their space.",
		Example: "  incus backup delete 4f2a9c1e\n  incus backup delete web --all\n  incus backup delete --volume local/data --all",
		Args:    cli.ArgsRange(1, -1),
	}
	cmd.RunE = a.Required("backup ID").Run(func(ctx context.Context, c *client.Client, first string, more []string) error {
		if all && len(more) > 0 || s.isVolume && !all {
			return usageError(cmd, "Give either IDs, or one instance or volume with --all")
		}
		cat, err := readCatalog(ctx, c, s.repository, !all && coversAllProjects(cmd))
		if err != nil {
			return err
		}
		var backups []api.OffsiteBackup
		if all {
			backups, err = cat.selectForDeletion(ctx, a, c, s, first)
		} else {
			backups, err = cat.withIDs(append([]string{first}, more...))
		}
		if err != nil {
			return err
		}
		if err := a.ConfirmUnless(ctx, yes, deleteQuestion(a, backups)); err != nil {
			return err
		}
		return a.ReportSuccess(deleteBackups(ctx, a, c, backups), "Backups deleted: %d", len(backups))
	})
	s.register(a, cmd)
	cmd.Flags().BoolVar(&all, "all", false, "Delete all backups of the instance or volume that the argument names")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not prompt for confirmation")
	return cmd
}

// withIDs returns the one backup for each prefix of an ID.
func (cat *catalog) withIDs(prefixes []string) ([]api.OffsiteBackup, error) {
	chosen := map[string]bool{}
	for _, prefix := range prefixes {
		found := filter(cat.backups, func(b api.OffsiteBackup) bool { return prefix != "" && strings.HasPrefix(b.ID, prefix) })
		switch {
		case len(found) == 0:
			return nil, api.Errorf(api.NotFound, "No backup has the ID %q", prefix).
				WithHint("see incus backup list; for all backups of an instance, add --all")
		case len(found) > 1:
			return nil, errAmbiguousID(prefix)
		}
		chosen[found[0].ID] = true
	}
	return filter(cat.backups, func(b api.OffsiteBackup) bool { return chosen[b.ID] }), nil
}

// selectForDeletion returns the backups that --all deletes, and says if others with the name stay.
func (cat *catalog) selectForDeletion(
	ctx context.Context, a *cli.App, c *client.Client, s selection, name string,
) ([]api.OffsiteBackup, error) {
	wanted, err := s.parse(name)
	if err != nil {
		return nil, err
	}
	everywhere, err := c.BackupStatuses(ctx, true)
	if err != nil {
		return nil, err
	}
	backups, err := cat.deletableOf(wanted, everywhere)
	if err != nil {
		return nil, err
	}
	if err := checkNotLost(ctx, c, s.repository, backups); err != nil {
		return nil, err
	}
	if kept := len(backupsOf(cat.history(wanted))) - len(backups); kept > 0 {
		a.Noticef("Backups under that name that belong to another instance, volume or project are kept: %d", kept)
	}
	return backups, nil
}

// deletableOf returns the backups of the one subject that a name means: the existing one, or else the deleted one. It leaves out the
// backups that belong to something else: to another cluster, to an instance that includes the volume, or to an existing subject with
// another name or project. everywhere has the subjects of all projects.
func (cat *catalog) deletableOf(wanted api.BackupSubject, everywhere []api.BackupStatus) ([]api.OffsiteBackup, error) {
	bearers := namesakes(cat.statuses, wanted)
	isBearer := func(id string) bool {
		return slices.ContainsFunc(bearers, func(s api.BackupStatus) bool { return s.SubjectID == id })
	}
	ownerOf := func(v version) string { return statusOf(bearers, v.subject).SubjectID }
	candidates := filter(cat.history(wanted), func(v version) bool {
		isOfOther := slices.ContainsFunc(everywhere, func(s api.BackupStatus) bool { return isOwn(s, v.subject) && !isBearer(s.SubjectID) })
		isOfFormerProject := len(bearers) > 0 && v.backup.Project != bearers[0].Project // which can still restore it
		return !v.backup.Foreign && !v.isIncluded() && !isOfFormerProject && (isBearer(v.subject.SubjectID) || !isOfOther)
	})
	own := filter(candidates, func(v version) bool { return len(bearers) == 0 || isBearer(ownerOf(v)) })
	hasSeveralOwners := slices.ContainsFunc(candidates, func(v version) bool { return ownerOf(v) != ownerOf(candidates[0]) })
	const hint = "delete the backups by their IDs; with --format yaml, incus backup list and incus backup status show each subject_id"
	switch {
	case len(own) == 0:
		return nil, api.Errorf(api.NotFound, "The %s has no backups of its own", describe("", wanted)).
			WithHint("delete other backups by their IDs; see incus backup list")
	case hasSeveralOwners && wanted.Pool != "": // each member can have a volume of that name
		return nil, api.Errorf(api.Conflict, "Several volumes have backups under the name %s", label(wanted)).WithHint(hint)
	case hasSeveralOwners && len(bearers) == 0:
		return nil, api.Errorf(api.Conflict, "Several instances have backups under the name %s", label(wanted)).WithHint(hint)
	}
	return backupsOf(own), nil
}

// checkNotLost refuses to delete by name the backups of a lost instance or volume. They are its only copy, and the user may mean
// another one that has, or had, the same name.
func checkNotLost(ctx context.Context, c *client.Client, repository string, backups []api.OffsiteBackup) error {
	if err := cli.RefuseOldServer(ctx, c); err != nil {
		return err
	}
	plan, err := c.MissingPlan(ctx, repository, true)
	if err != nil {
		return err
	}
	for _, item := range plan.Items {
		mayBeOfItem := func(b api.OffsiteBackup) bool { // the backups of the item's origin have another subject ID
			isPlanned := item.Restore != nil && item.Restore.Backup.ID == b.ID
			return isPlanned || b.SubjectID == item.SubjectID || b.Project == item.Project && sameName(b.BackupSubject, item.BackupSubject)
		}
		if !item.HasRecord() && !item.NoBackup && slices.ContainsFunc(backups, mayBeOfItem) {
			return api.Errorf(api.Conflict, "The lost %s has backups under that name", describe(item.Project, item.BackupSubject)).
				WithHint("delete the other backups by their IDs, or give it up with incus backup dismiss; " +
					"see incus backup restore --missing --dry-run")
		}
	}
	return nil
}

func deleteQuestion(a *cli.App, backups []api.OffsiteBackup) string {
	var question strings.Builder
	for _, b := range backups {
		subject := describe(b.Project, b.BackupSubject)
		switch b.Type {
		case api.BackupOfCluster:
			subject = "the cluster state"
		case api.BackupOfImage:
			subject = "image " + printable(b.Name)
		}
		fmt.Fprintf(&question, "  %s  %s  %s\n", shortID(b), a.FormatTime(b.CreatedAt), subject)
	}
	return question.String() + "Delete these backups? (yes/no): "
}

func deleteBackups(ctx context.Context, a *cli.App, c *client.Client, backups []api.OffsiteBackup) error {
	const idsPerRequest = 100 // they are part of the URL
	ids := map[string][]string{}
	for _, b := range backups {
		ids[b.Repository] = append(ids[b.Repository], b.ID)
	}
	for _, repository := range slices.Sorted(maps.Keys(ids)) {
		for batch := range slices.Chunk(ids[repository], idsPerRequest) {
			op, err := c.DeleteOffsiteBackups(ctx, repository, batch)
			if err == nil {
				_, err = a.WaitOrCancel(ctx, c, op, "Deleting backups")
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
