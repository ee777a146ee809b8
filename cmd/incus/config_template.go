package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/table"
)

// ofInstance returns a command about something that belongs to an instance. run gets the other arguments.
func (a *app) ofInstance(use, short string, others int, run action) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: argCount(1+others, 1+others),
		ValidArgsFunction: a.completeInstances(0),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.onInstance(cmd.Context(), args, "", run) },
	}
}

const metadataHelp = `### This is what the instance has from its image, as YAML.
### Lines that begin with # are ignored.
###
### A sample:
###   architecture: x86_64
###   creation_date: 1767312000
###   properties:
###     os: Debian
###   templates:
###     /etc/motd:
###       when: [start]
###       template: motd.tpl
`

// configMetadataCommand works with what instances have from their images.
func (a *app) configMetadataCommand() *cobra.Command {
	edit := a.ofInstance("edit [<remote>:]<instance>", "Edit what an instance has from its image, as YAML", 0,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			now, etag, err := c.InstanceMetadata(ctx, name)
			if err != nil {
				return err
			}
			if !a.stdinTerminal {
				etag = "" // the text was not made from the present one
			}
			return editObject(ctx, a, *now, metadataHelp, func(next api.ImageMetadata) error {
				return c.UpdateInstanceMetadata(ctx, name, next, etag)
			})
		})
	edit.Long = edit.Short + ".\n\nWhen stdin is no terminal, the YAML is read from there."
	return parent("metadata", "Show and change what instances have from their images",
		edit,
		a.ofInstance("show [<remote>:]<instance>", "Show what an instance has from its image", 0,
			func(ctx context.Context, c *client.Client, name string, _ []string) error {
				metadata, _, err := c.InstanceMetadata(ctx, name)
				if err != nil {
					return err
				}
				return table.WriteYAML(a.stdout, metadata)
			}))
}

// configTemplateCommand works with the templates by which files of instances are written.
func (a *app) configTemplateCommand() *cobra.Command {
	const which = " [<remote>:]<instance> <template>"
	create := a.ofInstance("create"+which, "Add a template", 1, a.createTemplate)
	create.Long = create.Short + ".\n\nIts text is read from stdin if that is no terminal. Files are written by it when the metadata name it: incus config metadata edit."
	create.Example = "  incus config template create web1 motd.tpl < motd.tpl"
	edit := a.ofInstance("edit"+which, "Edit a template", 1, a.editTemplate)
	edit.Long = edit.Short + ".\n\nWhen stdin is no terminal, the text is read from there."
	remove := a.ofInstance("delete"+which, "Delete a template", 1, func(ctx context.Context, c *client.Client, name string, args []string) error {
		return c.DeleteInstanceTemplate(ctx, name, args[0])
	})
	remove.Aliases = []string{"rm", "remove"}
	return parent("template", "Manage the templates by which files of an instance are written when it starts",
		create, edit, remove, a.templateListCommand(),
		a.ofInstance("show"+which, "Show a template", 1, func(ctx context.Context, c *client.Client, name string, args []string) error {
			text, err := c.InstanceTemplate(ctx, name, args[0])
			if err == nil {
				_, err = a.stdout.Write(text)
			}
			return err
		}))
}

func (a *app) createTemplate(ctx context.Context, c *client.Client, name string, args []string) error {
	names, err := c.InstanceTemplates(ctx, name)
	if err != nil {
		return err
	}
	if slices.Contains(names, args[0]) {
		return api.Errorf(api.Conflict, "The template %q exists already", args[0]).WithHint("incus config template edit %s %s", name, args[0])
	}
	var text []byte
	if !a.stdinTerminal {
		if text, err = a.readFile(dash); err != nil {
			return err
		}
	}
	return c.SetInstanceTemplate(ctx, name, args[0], text)
}

func (a *app) editTemplate(ctx context.Context, c *client.Client, name string, args []string) error {
	text, err := c.InstanceTemplate(ctx, name, args[0]) // it must be there
	if err != nil {
		return err
	}
	if a.stdinTerminal {
		text, err = a.edit(ctx, text)
	} else {
		text, err = a.readFile(dash)
	}
	if err != nil {
		return err
	}
	return c.SetInstanceTemplate(ctx, name, args[0], text)
}

func templateColumns() []column[string] {
	return []column[string]{{'f', "FILENAME", func(name string) string { return name }}}
}

func (a *app) templateListCommand() *cobra.Command {
	var flags listFlags
	cmd := a.ofInstance("list [<remote>:]<instance>", "List the templates of an instance", 0, func(ctx context.Context, c *client.Client, name string, _ []string) error {
		list, err := newListing(flags, templateColumns())
		if err != nil {
			return err
		}
		names, err := c.InstanceTemplates(ctx, name)
		if err != nil {
			return err
		}
		return list.print(a, names)
	})
	cmd.Aliases = []string{"ls"}
	flags.add(cmd, "f")
	return cmd
}
