// Package alias implements "incus alias", and expands aliases on the command line.
package alias

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/listing"
)

// NewCommand returns "incus alias".
func NewCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("alias", "Manage command aliases",
		addCommand(a), listCommand(a), renameCommand(a), removeCommand(a))
}

func addCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "add <alias> <target>",
		Short: "Add an alias",
		Long: "Add an alias for an incus command line, or for a program given by its absolute path.\n\n" +
			"In the target, @ARG1@ expands to the first argument and @ARGS@ to the remaining ones. Without\n" +
			"@ARGS@, they are appended.",
		Example:           "  incus alias add ll \"cluster list -f compact\"\n  incus alias add tenant \"project create @ARG1@ -c restricted=true\"",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			name, target := strings.Join(strings.Fields(args[0]), " "), strings.TrimSpace(args[1])
			if name == "" || target == "" {
				return api.Errorf(api.BadRequest, "An alias needs a name and a target")
			}
			return a.UpdateConfig(func(c *conf.Config) error {
				if _, ok := c.Aliases()[name]; ok {
					return existsError(name)
				}
				c.SetAlias(name, target)
				return nil
			})
		},
	}
}

func existsError(name string) error {
	return api.Errorf(api.Conflict, "Alias %s already exists", name).WithHint("remove it first: incus alias remove %s", name)
}

func notFoundError(name string) error {
	return api.Errorf(api.NotFound, "Alias %s doesn't exist", name).WithHint("list the aliases: incus alias list")
}

type alias struct{ name, target string }

func aliasColumns() []listing.Column[alias] {
	return []listing.Column[alias]{
		{Key: 'a', Title: "ALIAS", Cell: func(a alias) string { return a.name }},
		{Key: 't', Title: "TARGET", Cell: func(a alias) string { return a.target }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List aliases",
		Long:              "List aliases.\n\n" + listing.ColumnHelp(aliasColumns()),
		Args:              cli.ArgsRange(0, 0),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(*cobra.Command, []string) error {
			list, err := listing.New(flags, aliasColumns())
			if err != nil {
				return err
			}
			objects, all := a.Config().Aliases(), []alias{}
			for name, target := range objects {
				all = append(all, alias{name, target})
			}
			slices.SortFunc(all, func(x, y alias) int { return strings.Compare(x.name, y.name) })
			return list.PrintAs(a, all, objects)
		},
	}
	flags.Register(cmd, "at")
	return cmd
}

func renameCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "rename <alias> <new-alias>", Aliases: []string{"mv"}, Short: "Rename an alias",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			return a.UpdateConfig(func(c *conf.Config) error {
				aliases := c.Aliases()
				if _, ok := aliases[args[0]]; !ok {
					return notFoundError(args[0])
				}
				if _, ok := aliases[args[1]]; ok {
					return existsError(args[1])
				}
				c.RenameAlias(args[0], args[1])
				return nil
			})
		},
	}
}

func removeCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "remove <alias>", Aliases: []string{"rm", "delete"}, Short: "Remove an alias",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			return a.UpdateConfig(func(c *conf.Config) error {
				if _, ok := c.Aliases()[args[0]]; !ok {
					return notFoundError(args[0])
				}
				c.RemoveAlias(args[0])
				return nil
			})
		},
	}
}
