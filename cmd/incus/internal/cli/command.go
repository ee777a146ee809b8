package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

// NewGroup returns a command that only groups subcommands.
func NewGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	cmd.AddCommand(children...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		return &UnknownCommandError{Group: cmd, Words: args}
	}
	// An unknown subcommand is the cause of the unknown flags after it. Subcommands inherit this function.
	cmd.SetFlagErrorFunc(func(failed *cobra.Command, err error) error {
		if words := failed.Flags().Args(); failed == cmd && len(words) > 0 {
			return &UnknownCommandError{Group: cmd, Words: words}
		}
		return err
	})
	return cmd
}

// An UnknownCommandError says that the first of Words is not a subcommand of Group.
type UnknownCommandError struct {
	Group *cobra.Command
	Words []string
}

func (e *UnknownCommandError) Error() string {
	return fmt.Sprintf("unknown command %q for %q", e.Words[0], e.Group.CommandPath())
}

// ArgsRange validates the number of arguments and adds the usage line to the error. A negative maxArgs means no limit.
func ArgsRange(minArgs, maxArgs int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) >= minArgs && (maxArgs < 0 || len(args) <= maxArgs) {
			return nil
		}
		return api.Errorf(api.BadRequest, "Invalid number of arguments").WithHint("usage: %s", cmd.UseLine())
	}
}

// ForEach calls change for each argument and continues after failures. It returns the last error and prints the others.
func (a *App) ForEach(args []string, change func(arg string) error) error {
	var last error
	for _, arg := range args {
		err := change(arg)
		if err == nil {
			continue
		}
		if last != nil {
			a.PrintError(last)
		}
		last = err
	}
	return last
}

// An Action runs a command on the named resource. args are the arguments after the name.
type Action func(ctx context.Context, c *client.Client, name string, args []string) error

// A RunFunc is the RunE of a command.
type RunFunc = func(cmd *cobra.Command, args []string) error

// A Connector connects to the remote of an argument, and returns the name that follows the remote.
type Connector func(cmd *cobra.Command, arg string) (c *client.Client, name string, err error)

// Run returns a RunE that connects by the first argument, which may be absent, and then runs the action.
func (connect Connector) Run(action Action) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		c, name, err := connect(cmd, Arg(args, 0))
		if err != nil {
			return err
		}
		return action(cmd.Context(), c, name, args[min(1, len(args)):])
	}
}

// OnName returns the RunE of a command whose first argument is [<remote>:]<name>.
func (a *App) OnName(action Action) RunFunc {
	return Connector(func(_ *cobra.Command, arg string) (*client.Client, string, error) { return a.Connect(arg) }).Run(action)
}

// OnInstance returns the RunE of a command whose first argument is [<remote>:]<instance>.
func (a *App) OnInstance(action Action) RunFunc {
	return Connector(func(_ *cobra.Command, arg string) (*client.Client, string, error) { return a.ConnectInstance(arg) }).Run(action)
}

// OnEachName returns the RunE of a command whose arguments are all [<remote>:]<name>. It treats failures like ForEach.
func (a *App) OnEachName(change func(ctx context.Context, c *client.Client, name string) error) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		return a.ForEach(args, func(arg string) error {
			c, name, err := a.Connect(arg)
			if err != nil {
				return err
			}
			return change(cmd.Context(), c, name)
		})
	}
}

// Required returns a Connector that refuses an empty name. what describes the name in the error, such as "image name".
func (a *App) Required(what string) Connector {
	return func(cmd *cobra.Command, arg string) (*client.Client, string, error) {
		c, name, err := a.Connect(arg)
		if err == nil && name == "" {
			err = api.Errorf(api.BadRequest, "Missing %s", what).WithHint("usage: %s", cmd.UseLine())
		}
		return c, name, err
	}
}

// Arg returns an optional argument, or "" if it is absent.
func Arg(args []string, position int) string {
	if position < len(args) {
		return args[position]
	}
	return ""
}
