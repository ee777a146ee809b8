package instance

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/image"
)

func updateCommand(a *cli.App) *cobra.Command {
	var post api.InstanceUpdatePost
	cmd := &cobra.Command{
		Use: "update [<remote>:]<instance> [[<remote>:]<image>]", Short: "Update an application container to a new image",
		Long: "Update an application container to a new image.\n\n" +
			"The image is pulled while the container runs; the default is the name from which its present image came.\n" +
			"The container is then stopped, snapshotted, and started with a new root disk. If the new version exits or\n" +
			"does not become healthy, the former root disk is started again. Attached volumes are never rolled back.\n\n" +
			"The update is refused if the root disk has pushed files or the application's data; see incus persist.",
		Example:           "  incus update web\n  incus update db docker:postgres:18.1 --timeout 1800",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: cli.CompleteInOrder(a.CompleteInstances(0), image.CompleteSource(a)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runUpdate(cmd.Context(), a, args, post)
		},
	}
	cmd.Flags().BoolVar(&post.Discard, "discard", false, "Update even if that erases data on the root disk, or leaves a volume unused")
	cmd.Flags().IntVar(&post.Timeout, "timeout", 600, "Seconds in which the new version must become healthy")
	cli.AddKillAfterFlag(cmd, &post.KillAfter)
	return cmd
}

func runUpdate(ctx context.Context, a *cli.App, args []string, post api.InstanceUpdatePost) error {
	c, name, err := a.ConnectInstance(args[0])
	if err != nil {
		return err
	}
	sources := []api.InstanceSource{{}}
	if len(args) > 1 && args[1] != "" {
		if sources, err = image.InstanceSources(ctx, a, c, args[0], args[1], api.InstanceContainer); err != nil {
			return err
		}
	}
	var formerVolumes []string // the server checks those, and knows which of them are links to a disk
	if i, _, err := c.Instance(ctx, name); err == nil {
		formerVolumes = api.ParseList(i.Config[api.ApplicationVolumesKey])
	}
	var op *api.Operation
	err = trySources(sources, func(source api.InstanceSource) (err error) {
		if source.Type != "" {
			post.Source = &source
		}
		if op, err = c.UpdateInstanceImage(ctx, name, post); err == nil {
			op, err = a.WaitOrCancel(ctx, c, op, "Updating "+name)
		}
		return err
	})
	if err != nil {
		return err
	}
	result := api.UpdateResultOf(op)
	switch {
	case !result.Updated:
		a.Noticef("%s is up to date", name)
		return nil
	case result.Tested:
		a.Noticef("%s was updated; the snapshot %s has the former version", name, result.Snapshot)
	default:
		a.Noticef("%s was updated, but not tested, because it is stopped; the snapshot %s has the former version", name, result.Snapshot)
	}
	if result.Dropped != "" {
		a.Noticef("These changes looked generated, and were not carried over: %s", result.Dropped)
	}
	if i, _, err := c.Instance(ctx, name); err == nil { // the new image may keep its data in another directory
		warnAboutApplication(a, args[0], i, formerVolumes)
	}
	return nil
}
