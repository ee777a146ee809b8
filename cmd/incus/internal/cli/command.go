package cli

import (
	"context"
	"strings"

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
		err := api.Errorf(api.BadRequest, "unknown command %q for %q", args[0], cmd.CommandPath())
		cmd.SuggestionsMinimumDistance = 2
		if suggestions := cmd.SuggestionsFor(args[0]); len(suggestions) > 0 {
			return err.WithHint("did you mean %s? See %s --help", strings.Join(suggestions, " or "), cmd.CommandPath())
		}
		if paths := commandsNamed(cmd.Root(), args[0]); len(paths) > 0 && len(paths) <= maxSuggestions {
			return err.WithHint("did you mean %s? See %s --help", strings.Join(paths, " or "), cmd.CommandPath())
		}
		return err.WithHint("see %s --help", cmd.CommandPath())
	}
	return cmd
}

// maxSuggestions excludes names such as "list", which most groups have.
const maxSuggestions = 2

// commandsNamed returns the paths of the commands below parent that have a name.
func commandsNamed(parent *cobra.Command, name string) (paths []string) {
	for _, child := range parent.Commands() {
		if child.Name() == name && !child.Hidden {
			paths = append(paths, child.CommandPath())
		}
		paths = append(paths, commandsNamed(child, name)...)
	}
	return paths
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
