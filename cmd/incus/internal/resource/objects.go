package resource

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/cmd/incus/internal/listing"
)

// OfObjects completes a Type with the calls of a client.Objects, and returns it.
func OfObjects[O, P, C any](objects func(*client.Client) client.Objects[O, P, C], r *Type[O, P]) *Type[O, P] {
	r.Get = func(c *client.Client, ctx context.Context, name string) (*O, string, error) {
		return objects(c).Get(ctx, name)
	}
	r.Put = func(c *client.Client, ctx context.Context, name string, put P, etag string) error {
		return objects(c).Update(ctx, name, put, etag)
	}
	r.Delete = func(c *client.Client, ctx context.Context, name string) error { return objects(c).Delete(ctx, name) }
	r.Rename = func(c *client.Client, ctx context.Context, name, to string) error {
		return objects(c).Rename(ctx, name, to)
	}
	r.Names = func(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
		return objects(c).Names(ctx)
	}
	r.list = func(c *client.Client, ctx context.Context, all bool) ([]O, error) { return objects(c).List(ctx, all) }
	return r
}

// ListCommand returns the list command of a Type from OfObjects. shown has the keys of the default columns.
func (r *Type[O, P]) ListCommand(shown string, columns []listing.Column[O]) *cobra.Command {
	var flags listing.Flags
	short := "List " + r.Noun + "s"
	cmd := &cobra.Command{
		Use: "list [<remote>:] [<filter>...]", Aliases: []string{"ls"}, Short: short,
		Long:    short + ".\n\n" + listing.FilterHelp("description=.*shop.*") + listing.ColumnHelp(columns),
		Example: "  incus " + r.Path + " list\n  incus " + r.Path + " list --all-projects -f csv",
		RunE: listing.RunFiltered(r.App, &flags, columns, func(ctx context.Context, c *client.Client) ([]O, error) {
			return r.list(c, ctx, flags.AllProjects)
		}),
	}
	flags.Register(cmd, shown)
	flags.RegisterAllProjects(cmd)
	return cmd
}
