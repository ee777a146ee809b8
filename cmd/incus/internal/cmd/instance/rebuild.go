package instance

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/image"
	"incusd/cmd/incus/internal/instanceops"
)

func rebuildCommand(a *cli.App) *cobra.Command {
	var empty, force bool
	cmd := &cobra.Command{
		Use: "rebuild ([<remote>:]<image> | --empty) [<remote>:]<instance>", Short: "Replace the root file system of an instance",
		Long: "Replace the root file system of an instance.\n\n" +
			"All files in the instance are lost. Its name, configuration, devices and volumes are kept.",
		Example: "  incus rebuild images:debian/13 web1\n  incus rebuild --force debian/13 web1",
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			imageRef := ""
			if !empty {
				imageRef, args = args[0], args[1:]
			}
			if len(args) != 1 {
				return api.Errorf(api.BadRequest, "Expected an instance, and either an image or --empty").WithHint("usage: %s", cmd.UseLine())
			}
			return runRebuild(cmd.Context(), a, imageRef, args[0], force)
		},
	}
	cmd.Flags().BoolVar(&empty, "empty", false, "Use an empty root file system, from which the instance cannot start")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Force-stop a running instance, and start it again afterwards")
	return cmd
}

func runRebuild(ctx context.Context, a *cli.App, imageRef, arg string, force bool) error {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return err
	}
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	running := instanceops.IsActive(instance.StatusCode)
	if running && !force {
		return errors.New("Instance must be stopped to be rebuilt")
	}
	sources, err := image.InstanceSources(ctx, a, c, arg, imageRef, instance.Type)
	if err != nil {
		return err
	}
	timeout := -1
	if running {
		if err := instanceops.SetState(ctx, a, c, name, api.InstanceStatePut{Action: "stop", Timeout: &timeout, Force: true}); err != nil {
			return err
		}
	}
	err = trySources(sources, func(source api.InstanceSource) error {
		op, err := c.RebuildInstance(ctx, name, source)
		if err == nil {
			_, err = a.Wait(ctx, c, op, "")
		}
		return err
	})
	if err != nil || !running {
		return err
	}
	return instanceops.SetState(ctx, a, c, name, api.InstanceStatePut{Action: "start", Timeout: &timeout})
}
