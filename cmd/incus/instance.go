package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

// instanceCommands returns the top-level commands that operate on instances.
func (a *app) instanceCommands() []*cobra.Command {
	return append(a.stateCommands(),
		a.consoleCommand(),
		a.copyCommand(),
		a.createCommand(),
		a.deleteCommand(),
		a.execCommand(),
		a.launchCommand(),
		a.listCommand(),
		a.moveCommand(),
		a.rebuildCommand(),
		a.renameCommand(),
		a.shellCommand(),
		a.topCommand(),
		a.waitCommand(),
	)
}

// instance returns a client for the instance that "[remote:]name" names, and its name.
func (a *app) instance(arg string) (*client.Client, string, error) {
	c, name, err := a.server(arg)
	if err == nil && name == "" {
		err = api.Errorf(api.BadRequest, "Missing instance name").WithHint("see incus list")
	}
	return c, name, err
}

func instanceNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "instances")
}

// completeInstances offers the names of instances for the argument at position.
func (a *app) completeInstances(position int) cobra.CompletionFunc {
	return a.complete(position, func(ctx context.Context, c *client.Client) ([]string, error) { return instanceNames(ctx, c, nil) })
}

// completeEachInstance offers the names of instances for every argument.
func (a *app) completeEachInstance() cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, start string) ([]string, cobra.ShellCompDirective) {
		return a.completeInstances(len(args))(cmd, args, start)
	}
}

func (a *app) deleteCommand() *cobra.Command {
	var force, ask bool
	cmd := &cobra.Command{
		Use: "delete [<remote>:]<instance>...", Aliases: []string{"rm"}, Short: "Delete instances",
		Example:           "  incus delete web1 web2\n  incus delete -f web1",
		Args:              argCount(1, -1),
		ValidArgsFunction: a.completeEachInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			p := a.prompter()
			var errs []error
			for _, arg := range args {
				if ask {
					answer, err := p.line(cmd.Context(), fmt.Sprintf("Remove %s (yes/no): ", arg))
					if err != nil {
						return err
					}
					if !strings.EqualFold(answer, "yes") && !strings.EqualFold(answer, "y") {
						return errors.New("User aborted delete operation")
					}
				}
				errs = append(errs, a.deleteInstance(cmd.Context(), arg, force))
			}
			return errors.Join(errs...)
		},
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Kill them first if they run")
	cmd.Flags().BoolVarP(&ask, "interactive", "i", false, "Ask before each of them")
	return cmd
}

func (a *app) deleteInstance(ctx context.Context, arg string, force bool) error {
	c, name, err := a.instance(arg)
	if err != nil {
		return err
	}
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return fmt.Errorf("Failed checking instance %s exists: %w", arg, err)
	}
	if isActive(instance.StatusCode) {
		if !force {
			return fmt.Errorf("The instance %s is currently running, stop it first or pass --force", arg)
		}
		timeout := -1
		if err := a.changeState(ctx, c, name, api.InstanceStatePut{Action: "stop", Timeout: &timeout, Force: true}); err != nil {
			return fmt.Errorf("Stopping the instance failed: %w", err)
		}
		if instance.Ephemeral {
			return nil // it is deleted when it stops
		}
	}
	op, err := c.DeleteInstance(ctx, name)
	if err == nil {
		_, err = a.awaitEnd(ctx, c, op, "")
	}
	if err != nil {
		return fmt.Errorf("Failed deleting instance %s in project %q: %w", arg, c.InProject(), err)
	}
	return nil
}
