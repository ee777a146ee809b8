package instance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

// A stateAction describes a command that changes the state of instances.
type stateAction struct {
	verb, alias string
	action      string // in the API
	short       string
	// graceful is true if the action requests a clean shutdown and supports --force.
	graceful bool
}

func stateCommands(a *cli.App) []*cobra.Command {
	var commands []*cobra.Command
	for _, s := range []stateAction{
		{"start", "", "start", "Start instances", false},
		{"stop", "", "stop", "Stop instances", true},
		{"restart", "", "restart", "Restart instances", true},
		{"pause", "freeze", "freeze", "Pause instances by freezing their processes", false},
		{"resume", "unfreeze", "unfreeze", "Resume paused instances", false},
	} {
		commands = append(commands, stateCommand(a, s))
	}
	return commands
}

func stateCommand(a *cli.App, s stateAction) *cobra.Command {
	var all, force, stateful, stateless bool
	var console string
	timeout := -1
	cmd := &cobra.Command{
		Use: s.verb + " ([<remote>:]<instance>... | --all [<remote>:...])", Short: s.short,
		Example:           "  incus " + s.verb + " web1 web2\n  incus " + s.verb + " --all",
		ValidArgsFunction: completeEachInstance(a),
		RunE: func(cmd *cobra.Command, args []string) error {
			put := api.InstanceStatePut{Action: s.action, Timeout: &timeout, Force: force, Stateful: stateful}
			if console != "" {
				return setStateWithConsole(a, cmd, args, s, put, console, all)
			}
			if all {
				return setStateAll(cmd.Context(), a, args, put)
			}
			if err := cli.ArgsRange(1, -1)(cmd, args); err != nil {
				return err
			}
			return setStateEach(cmd.Context(), a, args, s, put)
		},
	}
	if s.alias != "" {
		cmd.Aliases = []string{s.alias}
	}
	cmd.Flags().BoolVar(&all, "all", false, "Apply to all instances in the project")
	switch s.action {
	case "start":
		cmd.Flags().BoolVar(&stateless, "stateless", false, "Ignore any saved runtime state (always the case)")
		cmd.Flags().BoolVarP(&force, "force", "f", false, "Start a replicated instance without a lease or a quorum, although another member may be running it")
	case "stop":
		cmd.Flags().BoolVar(&stateful, "stateful", false, "Save the runtime state (not supported: the state is lost)")
	}
	if s.graceful || s.action == "start" {
		addConsoleFlag(cmd, &console)
	}
	if s.graceful {
		cmd.Long = s.short + ".\n\nEach instance has ten minutes to shut down cleanly. With --force, it is killed immediately."
		cmd.Flags().BoolVarP(&force, "force", "f", false, "Kill the instances immediately")
		cmd.Flags().IntVar(&timeout, "timeout", -1, "Time out after `SECONDS`")
	}
	return cmd
}

// setStateWithConsole changes the state of one instance and attaches to its console.
func setStateWithConsole(a *cli.App, cmd *cobra.Command, args []string, s stateAction, put api.InstanceStatePut, kind string, all bool) error {
	switch {
	case all:
		return api.Errorf(api.BadRequest, "--console can't be used with --all")
	case len(args) != 1:
		return api.Errorf(api.BadRequest, "--console only works with a single instance")
	case s.action == "stop" && put.Force:
		return api.Errorf(api.BadRequest, "--console can't be used while forcing instance shutdown")
	}
	c, name, err := a.ConnectInstance(args[0])
	if err == nil {
		err = requireTerminal(a)
	}
	if err == nil && s.action == "stop" {
		return stopOnConsole(cmd.Context(), a, c, name, put, kind)
	}
	if err == nil {
		err = setStateEach(cmd.Context(), a, args, s, put)
	}
	if err != nil {
		return err
	}
	return attachConsole(cmd.Context(), a, c, name, api.InstanceConsolePost{Type: kind}, true)
}

// stopOnConsole stops an instance while attached to its console. Console errors are reported only if the stop fails.
func stopOnConsole(ctx context.Context, a *cli.App, c *client.Client, name string, put api.InstanceStatePut, kind string) error {
	op, err := c.UpdateInstanceState(ctx, name, put)
	if err != nil {
		return err
	}
	consoleErr := attachConsole(ctx, a, c, name, api.InstanceConsolePost{Type: kind}, false)
	if _, err := a.Wait(ctx, c, op, ""); err != nil {
		return errors.Join(err, consoleErr)
	}
	return nil
}

// addConsoleFlag adds --console to a command.
func addConsoleFlag(cmd *cobra.Command, kind *string) {
	cmd.Flags().StringVar(kind, "console", "", "Attach to the console; `TYPE` is optional")
	cmd.Flags().Lookup("console").NoOptDefVal = consoleType
}

// setStateAll changes the state of all instances on remotes.
func setStateAll(ctx context.Context, a *cli.App, remotes []string, put api.InstanceStatePut) error {
	if len(remotes) == 0 {
		remotes = []string{a.DefaultRemote() + ":"}
	}
	var errs []error
	for _, remote := range remotes {
		c, name, err := a.Connect(remote)
		if err != nil {
			return err
		}
		if name != "" {
			return api.Errorf(api.BadRequest, "Both --all and instance name given")
		}
		op, err := c.UpdateInstanceStates(ctx, put)
		if err := a.Await(ctx, c, op, err); err != nil {
			errs = append(errs, fmt.Errorf("%s %w", remote, err))
		}
	}
	return errors.Join(errs...)
}

// setStateEach changes the state of the instances in args concurrently.
func setStateEach(ctx context.Context, a *cli.App, args []string, s stateAction, put api.InstanceStatePut) error {
	type result struct {
		client *client.Client
		name   string
		err    error
	}
	instances := make([]result, len(args))
	for i, arg := range args {
		c, name, err := a.ConnectInstance(arg)
		if err != nil {
			return err
		}
		instances[i] = result{client: c, name: name}
	}
	var wg sync.WaitGroup
	for i := range instances {
		wg.Go(func() { instances[i].err = instanceops.SetState(ctx, a, instances[i].client, instances[i].name, put) })
	}
	wg.Wait()
	for i, started := range instances { // after all starts, because the other writer may be among them
		if s.action != "start" || started.err != nil {
			continue
		}
		if instance, _, err := started.client.Instance(ctx, started.name); err == nil {
			instanceops.WarnOfSecondWriter(ctx, a, started.client, args[i], instance)
		}
	}
	if len(instances) == 1 {
		return instances[0].err
	}
	hasFailed := false
	for i, instance := range instances {
		if instance.err != nil {
			hasFailed = true
			printInstanceError(a, args[i], instance.err)
		}
	}
	if !hasFailed {
		return nil
	}
	fmt.Fprintln(a.Stderr)
	return fmt.Errorf("Some instances failed to %s", s.verb)
}

// printInstanceError prints the error of one of several instances, prefixed with its name.
func printInstanceError(a *cli.App, name string, err error) {
	text := "error: " + err.Error()
	if e, ok := errors.AsType[*api.Error](err); ok && e.Hint != "" {
		text += "\nHint: " + e.Hint
	}
	for line := range strings.SplitSeq(text, "\n") {
		fmt.Fprintf(a.Stderr, "%s: %s\n", name, line)
	}
}
