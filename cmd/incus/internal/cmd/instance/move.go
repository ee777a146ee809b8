package instance

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

func moveCommand(a *cli.App) *cobra.Command {
	var f copyFlags
	cmd := &cobra.Command{
		Use: "move [<remote>:]<instance> [[<remote>:]<new-name>]", Aliases: []string{"mv"}, Short: "Move or rename an instance",
		Long: "Move an instance to another cluster member, storage pool, project or remote, or rename it.\n\n" +
			"The instance keeps its identity, MAC addresses and snapshots. Custom volumes that only it uses move with it.\n\n" +
			"With --stateless --refresh, a running instance is copied while it runs, shut down, and started on the\n" +
			"target. If it does not start there, it is started on its source again.\n\n" +
			"To another remote, --stateless is enough for that, and custom volumes must be copied first.",
		Example: "  incus move web1 --target server2\n  incus move web1 --target @eu --stateless --refresh\n" +
			"  incus move web1 --storage fast\n  incus move web1 shop1 --target-project shop\n  incus move web1 prod: --stateless\n  incus move web1 web2",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return moveInstance(cmd.Context(), a, args[0], cli.Arg(args, 1), f)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&f.config, "config", "c", nil, "Set a configuration key as `KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.devices, "device", "d", nil, "Set a device key as `DEVICE,KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.profiles, "profile", "p", nil, "Apply `PROFILE` instead of the current profiles (repeatable)")
	flags.BoolVar(&f.noProfiles, "no-profiles", false, "Apply no profiles")
	flags.StringVarP(&f.pool, "storage", "s", "", "Move the root disk to the storage `POOL`")
	flags.StringVar(&f.target, "target", "", "Move the instance to the cluster `MEMBER`, or to a member of @GROUP")
	flags.StringVar(&f.project, "target-project", "", "Move the instance to `PROJECT`")
	flags.BoolVar(&f.instanceOnly, "instance-only", false, "Delete the snapshots instead of moving them")
	flags.BoolVar(&f.stateless, "stateless", false, "Move a running instance without its runtime state")
	flags.BoolVar(&f.refresh, "refresh", false, "With --stateless, copy a running instance before it is shut down, and start it on the target")
	flags.BoolVar(&f.inconsistent, "allow-inconsistent", false, "Allow a running instance to modify its files during the copy (applies only between clusters)")
	flags.StringVar(&f.mode, "mode", "pull", "Transfer `MODE`: pull, push or relay (applies only between clusters)")
	cli.AddKillAfterFlag(cmd, &f.killAfter)
	a.CompleteConfigFlag(cmd, "instance")
	cli.MustCompleteFlag(cmd, "target", a.CompleteMembers(cli.AnyPosition))
	return cmd
}

// moveInstance moves the instance source. In destination, both remote and name are optional.
func moveInstance(ctx context.Context, a *cli.App, source, destination string, f copyFlags) error {
	from, _, err := a.ParseRemote(source)
	if err != nil {
		return err
	}
	to, newName, err := a.ParseRemote(destination)
	relocates := f.target != "" || f.pool != "" || f.project != ""
	switch {
	case err != nil:
		return err
	case !slices.Contains([]string{"pull", "push", "relay"}, f.mode):
		return api.Errorf(api.BadRequest, "Invalid transfer mode %q", f.mode).WithHint("use pull, push or relay")
	case destination != "" && from != to:
		return moveToRemote(ctx, a, source, destination, f)
	case newName == "" && !relocates:
		return api.Errorf(api.BadRequest, "You must specify a destination instance name").
			WithHint("incus move %s NEW-NAME, or name a destination with --target, --storage or --target-project", source)
	}
	c, name, err := a.ConnectInstance(source)
	if err != nil {
		return err
	}
	if !relocates && !f.instanceOnly && !f.noProfiles && len(f.config)+len(f.devices)+len(f.profiles) == 0 {
		return renameInstance(ctx, a, c, name, newName)
	}
	targeted, err := cli.WithTarget(ctx, c, f.target)
	if err != nil {
		return err
	}
	post, err := moveRequest(ctx, a, c, name, cmp.Or(newName, name), f)
	if err != nil {
		return err
	}
	op, err := targeted.MoveInstance(ctx, name, post)
	if err == nil {
		_, err = a.WaitOrCancel(ctx, c, op, "Transferring instance")
	}
	return err
}

// moveRequest returns the request that the flags ask for. On a terminal it offers to restart a running instance.
func moveRequest(ctx context.Context, a *cli.App, c *client.Client, name, newName string, f copyFlags) (post api.InstancePost, err error) {
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return post, err
	}
	project := cmp.Or(f.project, instance.Project)
	post = api.InstancePost{Name: newName, Migration: true, Pool: f.pool, Project: project, InstanceOnly: f.instanceOnly, Refresh: f.stateless && f.refresh}
	if post.Config, err = cli.ParseKeyValues(f.config); err != nil {
		return post, err
	}
	post.Profiles, post.KillAfter = f.profiles, f.killAfter
	if f.noProfiles {
		post.Profiles = []string{}
	}
	if len(f.devices) > 0 {
		put := instance.InstancePut
		if put.Devices == nil {
			put.Devices = map[string]api.ConfigMap{}
		}
		if post.Profiles != nil {
			put.Profiles = post.Profiles
		}
		if err := overrideDevices(ctx, c.WithProject(project), &put, f.devices); err != nil {
			return post, err
		}
		post.Devices = put.Devices
	}
	running := slices.Contains([]api.StatusCode{api.Running, api.Ready, api.Frozen}, instance.StatusCode)
	if running && !post.Refresh && a.StdinIsTerminal && newName == name && project == instance.Project {
		question := fmt.Sprintf("%s is running. Copy it while it runs, shut it down, and start it at the destination? (yes/no) [default=no]: ", name)
		post.Refresh, err = a.Prompter().YesNo(ctx, question, false)
	}
	return post, err
}
