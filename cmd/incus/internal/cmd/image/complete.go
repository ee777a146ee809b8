package image

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
)

// CompleteSource completes [<remote>:]<image> with aliases and remotes. It contacts an image server only after the user has
// typed that remote.
func CompleteSource(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), cli.CompletionTimeout)
		defer cancel()
		words, _ := sourceAliases(ctx, a, toComplete) // the shell cannot display an error
		if remote, _, found := strings.Cut(toComplete, ":"); found {
			return cli.Offer(cli.NamesOf(words, func(alias string) string { return remote + ":" + alias }), toComplete)
		}
		for _, remote := range a.Config().Names() {
			words = append(words, remote+":")
		}
		return cli.Offer(words, toComplete)
	}
}

// sourceAliases returns the aliases on the remote of arg. Of an image server, it returns those for this host's architecture.
func sourceAliases(ctx context.Context, a *cli.App, arg string) ([]string, error) {
	server, _, err := lookupImageServer(a, arg)
	if err != nil {
		return nil, err
	}
	if server == nil {
		c, _, err := connectImages(a, arg)
		if err != nil {
			return nil, err
		}
		return imageNames(ctx, c, nil)
	}
	images, err := server.images(ctx)
	var aliases []string
	for _, i := range images {
		if i.Architecture == hostArchitecture() {
			aliases = append(aliases, i.Aliases...)
		}
	}
	slices.Sort(aliases)
	return slices.Compact(aliases), err
}
