package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

// completionTimeout is how long the shell waits for completions.
const completionTimeout = 2 * time.Second

// A Completer returns the words that are possible at some place of a command line.
type Completer func(context.Context, *client.Client) ([]string, error)

// AnyPosition is the position of a word that may come after any number of arguments, such as the value of a flag.
const AnyPosition = -1

// Complete offers the words of list for the argument at position. It prints no errors, because the shell cannot show
// them. A word for an argument may begin with a remote; then that remote's words are offered. The value of a flag
// belongs to the remote of the first argument.
func (a *App) Complete(position int, list Completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		switch {
		case position == AnyPosition && len(args) > 0:
			return a.Completions(cmd, args[0], toComplete, false, list), NoFiles
		case position == AnyPosition:
			return a.Completions(cmd, "", toComplete, false, list), NoFiles
		case len(args) != position:
			return nil, NoFiles
		}
		return a.Completions(cmd, toComplete, toComplete, true, list), NoFiles
	}
}

const NoFiles = cobra.ShellCompDirectiveNoFileComp

// Completions asks the remote in the argument of for the words of list, and returns those that begin with start. If prefixed
// is true and start begins with a remote, all words begin with that remote, too.
func (a *App) Completions(cmd *cobra.Command, remoteArg, toComplete string, prefixed bool, list Completer) []string {
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	c, _, err := a.Connect(remoteArg)
	if err != nil {
		return nil
	}
	if target := cmd.Flag("target"); target != nil {
		c = c.WithTarget(target.Value.String())
	}
	words, err := list(ctx, c)
	if err != nil {
		return nil
	}
	prefix := ""
	if remote, _, found := strings.Cut(toComplete, ":"); found && prefixed {
		prefix = remote + ":"
	}
	found := make([]string, 0, len(words))
	for _, w := range words {
		if w = prefix + w; strings.HasPrefix(w, toComplete) {
			found = append(found, w)
		}
	}
	return found
}

// An ArgCompleter returns the words that may follow args. The remote is removed from the first argument.
type ArgCompleter func(ctx context.Context, c *client.Client, args []string) ([]string, error)

// CompleteArgs offers the words of the first lister for the first argument, those of the second for the second, and
// so on.
func (a *App) CompleteArgs(completers ...ArgCompleter) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		at := len(args)
		if at >= len(completers) || completers[at] == nil {
			return nil, NoFiles
		}
		remoteArg, before := toComplete, slices.Clone(args)
		if at > 0 {
			remoteArg = args[0]
			_, name, err := a.ParseRemote(remoteArg)
			if err != nil {
				return nil, NoFiles
			}
			before[0] = name
		}
		return a.Completions(cmd, remoteArg, toComplete, at == 0, func(ctx context.Context, c *client.Client) ([]string, error) {
			return completers[at](ctx, c, before)
		}), NoFiles
	}
}

// CompleteRemotes offers the names of the remotes for the first argument.
func (a *App) CompleteRemotes() cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, NoFiles
		}
		return slices.DeleteFunc(a.Config().Names(), func(name string) bool { return !strings.HasPrefix(name, toComplete) }), NoFiles
	}
}

func (a *App) CompleteMembers(position int) cobra.CompletionFunc {
	return a.Complete(position, func(ctx context.Context, c *client.Client) ([]string, error) {
		members, err := c.Members(ctx, "")
		return NamesOf(members, func(m api.ClusterMember) string { return m.ServerName }), err
	})
}

func MemberNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	members, err := c.Members(ctx, "")
	return NamesOf(members, func(m api.ClusterMember) string { return m.ServerName }), err
}

func InstanceNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "instances")
}

// CompleteInstances offers the names of instances for the argument at position.
func (a *App) CompleteInstances(position int) cobra.CompletionFunc {
	return a.Complete(position, func(ctx context.Context, c *client.Client) ([]string, error) { return InstanceNames(ctx, c, nil) })
}

// MustCompleteFlag sets the completion of a flag. cmd must have that flag.
func MustCompleteFlag(cmd *cobra.Command, flag string, f cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		panic(err)
	}
}

// NamesOf returns the names of objects.
func NamesOf[T any](objects []T, name func(T) string) []string {
	names := make([]string, len(objects))
	for i, o := range objects {
		names[i] = name(o)
	}
	return names
}

func ProfileNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "profiles")
}

func ProjectNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "projects")
}
