package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

func createCommand(a *cli.App) *cobra.Command {
	var s selection
	var all bool
	var member string
	cmd := &cobra.Command{
		Use: "create [<remote>:][<instance>...]", Short: "Back up instances, volumes and the cluster state",
		Long: "Back up instances, volumes and the cluster state.\n\n" +
			"The backup of an instance has its configuration, its root disk and its attached volumes, all from one\n" +
			"moment. The repository is that of --repo, or else that of backups.repository, or else the default.\n\n" +
			"--all backs up the instances and the other volumes of all projects, or of --project, except those with\n" +
			"backups.exclude. For an administrator, it then backs up the images that cannot be downloaded again, and\n" +
			"the cluster state. It continues after a failure.",
		Example: "  incus backup create web db\n  incus backup create --volume local/data\n  incus backup create --all",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case member != "" && !s.isVolume:
				return usageError(cmd, "--target applies only to volumes")
			case all == (len(args) > 0 && !isRemote(args[0])), all && (s.isVolume || len(args) > 1):
				return usageError(cmd, "Name either instances, volumes with --volume, or --all")
			case all:
				c, err := a.ConnectOnly(args)
				if err != nil {
					return err
				}
				return createAll(cmd.Context(), a, c, s.repository, coversAllProjects(cmd))
			}
			return a.OnEachName(func(ctx context.Context, c *client.Client, name string) error {
				return createNamed(ctx, a, c, s, name, member)
			})(cmd, args)
		},
	}
	s.register(a, cmd)
	cmd.Flags().BoolVar(&all, "all", false, "Back up everything")
	addVolumeTargetFlag(a, cmd, &member)
	return cmd
}

func isRemote(arg string) bool { return arg != "" && arg[len(arg)-1] == ':' }

func addVolumeTargetFlag(a *cli.App, cmd *cobra.Command, member *string) {
	a.AddTargetFlag(cmd, member)
	cmd.Flag("target").Usage = "Choose the volume of `MEMBER`, if several members have one of that name"
}

// A creator takes backups. Its methods may be called concurrently.
type creator struct {
	app          *cli.App
	client       *client.Client
	repositories []api.BackupRepository
	// override is the value of --repo.
	override string
	// output guards stdout and failures.
	output   sync.Mutex
	failures int
}

func newCreator(ctx context.Context, a *cli.App, c *client.Client, repository string) (*creator, error) {
	repositories, err := findRepositories(ctx, c, repository)
	return &creator{app: a, client: c, repositories: repositories, override: repository}, err
}

func createNamed(ctx context.Context, a *cli.App, c *client.Client, s selection, name, member string) error {
	wanted, err := s.parse(name)
	if err != nil {
		return err
	}
	cr, err := newCreator(ctx, a, c, s.repository)
	if err != nil {
		return err
	}
	statuses, err := c.BackupStatuses(ctx, false)
	if err != nil {
		return err
	}
	subject, err := findExisting(statuses, wanted, member)
	if err != nil {
		return err
	}
	if subject == nil || member != "" && subject.Location != member {
		return api.Errorf(api.NotFound, "The %s was not found", describe("", wanted)).WithHint("see incus backup status")
	}
	return cr.backUp(ctx, *subject)
}

// createAll backs up one subject of each member at a time, and finally the cluster state.
func createAll(ctx context.Context, a *cli.App, c *client.Client, repository string, allProjects bool) error {
	cr, err := newCreator(ctx, a, c, repository)
	if err != nil {
		return err
	}
	statuses, err := c.BackupStatuses(ctx, allProjects)
	if err != nil {
		return err
	}
	byMember := map[string][]api.BackupStatus{}
	for _, subject := range subjectsOfAll(statuses) {
		byMember[subject.Location] = append(byMember[subject.Location], subject)
	}
	var members sync.WaitGroup
	for _, subjects := range byMember {
		members.Go(func() {
			for _, subject := range subjects {
				if ctx.Err() == nil {
					cr.report(cr.backUp(ctx, subject))
				}
			}
		})
	}
	members.Wait()
	for _, r := range cr.repositories {
		isAdministrator := r.ID != ""
		if isAdministrator && (!r.Paused || len(cr.repositories) == 1) && ctx.Err() == nil {
			cr.report(cr.backUpCluster(ctx, r.Name))
		}
	}
	if cr.failures > 0 && ctx.Err() == nil {
		return fmt.Errorf("%d of the backups failed", cr.failures)
	}
	return ctx.Err()
}

// subjectsOfAll returns the instances that are not excluded, and the volumes that are neither excluded nor included in one of them.
func subjectsOfAll(statuses []api.BackupStatus) []api.BackupStatus {
	statuses = filter(statuses, func(s api.BackupStatus) bool { return !s.Excluded })
	included := map[string]bool{}
	for _, s := range statuses {
		for _, id := range s.VolumeIDs {
			included[id] = true
		}
	}
	return filter(statuses, func(s api.BackupStatus) bool { return !included[s.SubjectID] })
}

func (cr *creator) report(err error) {
	cr.output.Lock()
	defer cr.output.Unlock()
	if err != nil {
		cr.failures++
		cr.app.PrintError(err)
	}
}

func (cr *creator) backUp(ctx context.Context, subject api.BackupStatus) error {
	name := describe(subject.Project, subject.BackupSubject)
	repository := cmp.Or(cr.override, subject.Repository)
	if defaults := filter(cr.repositories, func(r api.BackupRepository) bool { return r.Default }); len(defaults) > 0 {
		repository = cmp.Or(repository, defaults[0].Name)
	}
	if repository == "" && len(cr.repositories) > 1 {
		return api.Errorf(api.BadRequest, "The %s has no repository, and there are several", name).
			WithHint("set %s, or use --repo NAME", api.BackupsRepository)
	}
	c := cr.client.WithProject(subject.Project)
	op, err := c.CreateOffsiteBackup(ctx, cmp.Or(repository, cr.repositories[0].Name), subject.SubjectID)
	if err == nil {
		op, err = cr.app.WaitOrCancel(ctx, c, op, "Backing up "+name)
	}
	if err != nil {
		return fmt.Errorf("Backup of %s: %w", name, err)
	}
	var b api.OffsiteBackup
	encoded, err := json.Marshal(op.Metadata["backup"])
	if err := cmp.Or(err, json.Unmarshal(encoded, &b)); err != nil {
		return fmt.Errorf("read the result of the backup of %s: %w", name, err)
	}
	cr.output.Lock()
	defer cr.output.Unlock()
	result := fmt.Sprintf("Backup %s of %s created in %s (size %s, added %s)",
		shortID(b), name, b.Repository, textfmt.Size(b.Size), textfmt.Size(b.Added))
	if len(b.OmittedDisks) > 0 {
		result += ", but " + cli.IncompleteBackup(b.OmittedDisks)
	}
	cr.app.Infof("%s", result)
	return nil
}

func (cr *creator) backUpCluster(ctx context.Context, repository string) error {
	post := api.BackupRepositoryStatePost{Action: api.RepositoryBackUpCluster}
	if err := runOn(ctx, cr.app, cr.client, repository, post, "Backing up the cluster state"); err != nil {
		return fmt.Errorf("Backup of the cluster state to %s: %w", repository, err)
	}
	cr.app.Infof("Backup of the cluster state created in %s", repository)
	return nil
}
