package config

import (
	"context"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// completeSettings completes instance names and the settable keys of the server, and after an instance, those of instances.
func completeSettings(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		switch {
		case len(args) > 0 && isInstanceArg(args[0]):
			return a.CompleteSettings(cmd, args[0], toComplete, false, "instance")
		case len(args) > 0:
			return a.CompleteSettings(cmd, args[0], toComplete, false, "server")
		}
		keys, directive := a.CompleteSettings(cmd, toComplete, toComplete, true, "server")
		names, _ := a.CompleteInstances(0)(cmd, args, toComplete)
		return append(keys, names...), directive
	}
}

// completeConfigKeys completes server keys and instance names, and after an instance, its keys.
func completeConfigKeys(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return a.Complete(0, keysAndInstances)(cmd, args, toComplete)
		}
		_, name, err := a.ParseRemote(args[0])
		if err != nil || !isInstanceArg(args[0]) {
			return nil, cli.NoFiles
		}
		return a.Completions(cmd, args[0], toComplete, false, func(ctx context.Context, c *client.Client) ([]string, error) {
			instance, _, err := c.Instance(ctx, name)
			if err != nil {
				return nil, err
			}
			return slices.Sorted(maps.Keys(instance.Config)), nil
		}), cli.NoFiles
	}
}

func keysAndInstances(ctx context.Context, c *client.Client) ([]string, error) {
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	words := slices.Sorted(maps.Keys(server.Config))
	if names, err := c.Names(ctx, "instances"); err == nil { // the keys are useful even if this fails
		words = append(words, names...)
	}
	return words, nil
}
