package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

func (a *app) imageAliasCommand() *cobra.Command {
	return parent("alias", "Manage the names of images",
		a.imageAliasCreateCommand(), a.imageAliasListCommand(), a.imageAliasRenameCommand(), a.imageAliasDeleteCommand())
}

func (a *app) imageAliasCreateCommand() *cobra.Command {
	var description string
	cmd := a.onImage("create [<remote>:]<alias> <fingerprint>", "Give an image a name", 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return c.CreateImageAlias(ctx, api.ImageAliasesPost{
				ImageAliasesEntryPut: api.ImageAliasesEntryPut{Description: description, Target: args[0]}, Name: name,
			})
		})
	cmd.Aliases = []string{"add"}
	cmd.Example = "  incus image alias create debian/13 371d916aac6d"
	cmd.Flags().StringVar(&description, "description", "", "Describe the alias as `TEXT`")
	return cmd
}

func imageAliasColumns() []column[api.ImageAliasesEntry] {
	return []column[api.ImageAliasesEntry]{
		{'a', "ALIAS", func(a api.ImageAliasesEntry) string { return a.Name }},
		{'f', "FINGERPRINT", func(a api.ImageAliasesEntry) string { return a.Target[:min(12, len(a.Target))] }},
		{'t', "TYPE", func(a api.ImageAliasesEntry) string { return strings.ToUpper(a.Type) }},
		{'d', "DESCRIPTION", func(a api.ImageAliasesEntry) string { return a.Description }},
	}
}

func (a *app) imageAliasListCommand() *cobra.Command {
	var flags listFlags
	cmd := &cobra.Command{
		Use: "list [<remote>:] [<filter>...]", Aliases: []string{"ls"}, Short: "List the names of images",
		Long: "List the names of images.\n\nA filter is a part of a name or fingerprint; one that fits is enough.\n\n" + columnHelp(imageAliasColumns()),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := newListing(flags, imageAliasColumns())
			if err != nil {
				return err
			}
			aliases, words, err := a.aliasesOf(cmd.Context(), args)
			if err != nil {
				return err
			}
			return list.print(a, slices.DeleteFunc(aliases, func(alias api.ImageAliasesEntry) bool {
				return len(words) > 0 && !slices.ContainsFunc(words, func(word string) bool {
					return strings.Contains(alias.Name, word) || strings.Contains(alias.Target, word)
				})
			}))
		},
	}
	flags.add(cmd, "aftd")
	return cmd
}

// aliasesOf returns the aliases on the remote that args may begin with, and the other arguments.
func (a *app) aliasesOf(ctx context.Context, args []string) ([]api.ImageAliasesEntry, []string, error) {
	args, err := a.apartFilter(args)
	if err != nil {
		return nil, nil, err
	}
	if len(args) > 0 && strings.HasSuffix(args[0], ":") {
		server, _, err := a.imageServer(args[0])
		if err != nil {
			return nil, nil, err
		}
		if server != nil {
			aliases, err := server.aliases(ctx)
			return aliases, args[1:], err
		}
	}
	c, words, err := a.leadingImages(args)
	if err != nil {
		return nil, nil, err
	}
	if !a.used.remote.Public {
		aliases, err := c.ImageAliases(ctx)
		return aliases, words, err
	}
	images, err := c.Images(ctx, "", false) // a server tells strangers the names of its images with them only
	aliases := []api.ImageAliasesEntry{}
	for _, i := range images {
		for _, alias := range i.Aliases {
			entry := api.ImageAliasesEntryPut{Description: alias.Description, Target: i.Fingerprint}
			aliases = append(aliases, api.ImageAliasesEntry{ImageAliasesEntryPut: entry, Name: alias.Name, Type: i.Type})
		}
	}
	return aliases, words, err
}

func (a *app) imageAliasRenameCommand() *cobra.Command {
	cmd := a.onImage("rename [<remote>:]<alias> <new-name>", "Rename an alias", 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return c.RenameImageAlias(ctx, name, args[0])
		})
	cmd.Aliases = []string{"mv"}
	return cmd
}

func (a *app) imageAliasDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete [<remote>:]<alias>...", Aliases: []string{"rm", "remove"}, Short: "Delete names of images",
		Long: "Delete names of images. The images stay.",
		Args: argCount(1, -1), ValidArgsFunction: a.completeArgs(imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.eachOf(args, func(arg string) error {
				c, name, err := a.server(arg)
				if err != nil {
					return err
				}
				return c.DeleteImageAlias(cmd.Context(), name)
			})
		},
	}
}
