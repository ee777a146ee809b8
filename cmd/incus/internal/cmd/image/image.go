// Package image implements "incus image" and "incus publish", and resolves the image of a new instance.
package image

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// NewCommand returns "incus image".
func NewCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("image", "Manage images",
		listCommand(a), rejectVMFlag(infoCommand(a)), rejectVMFlag(showCommand(a)), editCommand(a), deleteCommand(a), discardCommand(a),
		getCommand(a), setCommand(a), unsetCommand(a), importCommand(a), generateMetadataCommand(a),
		rejectVMFlag(exportCommand(a)), rejectVMFlag(copyCommand(a)), refreshCommand(a), aliasCommand(a))
}

// rejectVMFlag adds --vm to an image command and rejects it. In Incus it selects the virtual machine variant of an
// image.
func rejectVMFlag(cmd *cobra.Command) *cobra.Command {
	run, vm := cmd.RunE, cmd.Flags().Bool("vm", false, "Select a virtual machine image (not supported)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *vm {
			return api.Errorf(api.NotImplemented, "Images of virtual machines are not supported").WithHint("servers of this version run containers only")
		}
		return run(cmd, args)
	}
	return cmd
}

// imageCommand returns a command whose first argument is an image alias or a fingerprint prefix.
func imageCommand(a *cli.App, use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cli.ArgsRange(minArgs, maxArgs), ValidArgsFunction: a.CompleteArgs(imageNames),
		RunE: a.Required("image name").Run(run),
	}
}

// imageNames returns the aliases of all images, for completion.
func imageNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	aliases, err := c.ImageAliases(ctx)
	return cli.NamesOf(aliases, func(a api.ImageAliasesEntry) string { return a.Name }), err
}

func imageColumns(a *cli.App) []listing.Column[api.Image] {
	return []listing.Column[api.Image]{
		{Key: 'e', Title: "PROJECT", Cell: func(i api.Image) string { return i.Project }},
		{Key: 'l', Title: "ALIAS", Cell: shortAlias},
		{Key: 'L', Title: "ALIASES", Cell: func(i api.Image) string { return strings.Join(aliasNames(i), "\n") }},
		{Key: 'f', Title: "FINGERPRINT", Cell: func(i api.Image) string { return i.Fingerprint[:min(12, len(i.Fingerprint))] }},
		{Key: 'F', Title: "FINGERPRINT", Cell: func(i api.Image) string { return i.Fingerprint }},
		{Key: 'p', Title: "PUBLIC", Cell: func(i api.Image) string { return strings.ToLower(cli.YesNo(i.Public)) }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(i api.Image) string { return i.Properties["description"] }},
		{Key: 'a', Title: "ARCHITECTURE", Cell: func(i api.Image) string { return i.Architecture }},
		{Key: 't', Title: "TYPE", Cell: func(i api.Image) string { return strings.ToUpper(i.Type) }},
		{Key: 's', Title: "SIZE", Cell: func(i api.Image) string { return textfmt.ImageSize(i.Size) }},
		{Key: 'u', Title: "UPLOAD DATE", Cell: func(i api.Image) string { return a.FormatTime(i.UploadedAt) }},
	}
}

func aliasNames(i api.Image) []string {
	return cli.NamesOf(i.Aliases, func(a api.ImageAlias) string { return a.Name })
}

// shortAlias returns the shortest alias and the number of others.
func shortAlias(i api.Image) string {
	names := aliasNames(i)
	if len(names) == 0 {
		return ""
	}
	shortest := slices.MinFunc(names, func(a, b string) int { return len(a) - len(b) })
	if len(names) == 1 {
		return shortest
	}
	return fmt.Sprintf("%s (%d more)", shortest, len(names)-1)
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list [<remote>:] [<filter>...]", Aliases: []string{"ls"}, Short: "List images",
		Long: "List images.\n\nA filter is a substring of an alias or fingerprint, or a property such as os=Debian.\n\n" +
			listing.ColumnHelp(imageColumns(a)),
		Example: "  incus image list\n  incus image list os=Debian release=13",
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := listing.New(flags.WithProject(cmd), imageColumns(a))
			if err != nil {
				return err
			}
			if args, err = a.SplitRemoteFilter(args); err != nil {
				return err
			}
			if len(args) > 0 && strings.HasSuffix(args[0], ":") {
				server, _, err := lookupImageServer(a, args[0])
				if err != nil {
					return err
				}
				if server != nil {
					images, err := server.list(cmd.Context(), args[1:])
					if err != nil {
						return err
					}
					return list.Print(a, images)
				}
			}
			c, args, err := connectImagesLeading(a, args)
			if err != nil {
				return err
			}
			filter, words := imageFilter(args)
			images, err := c.Images(cmd.Context(), filter, flags.AllProjects)
			if err != nil {
				return err
			}
			return list.Print(a, slices.DeleteFunc(images, func(i api.Image) bool { return !matchesWords(i, words) }))
		},
	}
	flags.Register(cmd, "lfpdatsu")
	flags.Optional = "tpua"
	flags.RegisterAllProjects(cmd)
	return cmd
}

// imageFields are the image fields that a filter can name. Any other key is a property.
var imageFields = []string{"architecture", "auto_update", "cached", "filename", "fingerprint", "profiles", "project", "public", "size", "type"}

// imageFilter splits args into a server-side filter expression and words to match locally.
func imageFilter(args []string) (expression string, words []string) {
	var clauses []string
	for _, arg := range args {
		key, value, isPair := strings.Cut(arg, "=")
		if !isPair {
			words = append(words, arg)
			continue
		}
		if !slices.Contains(imageFields, key) && !strings.HasPrefix(key, "properties.") {
			key = "properties." + key
		}
		clauses = append(clauses, key+" eq "+listing.QuoteValue(value))
	}
	return strings.Join(clauses, " and "), words
}

// matchesWords reports whether each word is a substring of an alias or of the fingerprint.
func matchesWords(i api.Image, words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool {
		return !strings.Contains(i.Fingerprint, word) &&
			!slices.ContainsFunc(aliasNames(i), func(name string) bool { return strings.Contains(name, word) })
	})
}

func infoCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "info [<remote>:]<image>", Short: "Show information about an image", Example: "  incus image info debian/13\n  incus image info images:debian/13",
		Args: cli.ArgsRange(1, 1), ValidArgsFunction: cli.CompleteInOrder(CompleteSource(a)),
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := getImage(cmd.Context(), a, args[0])
			if err == nil {
				fmt.Fprint(a.Stdout, table.Printable(describeImage(a, i)))
			}
			return err
		},
	}
}

// getImage fetches an image from an Incus remote or an image server.
func getImage(ctx context.Context, a *cli.App, arg string) (*api.Image, error) {
	server, name, err := lookupImageServer(a, arg)
	if err != nil {
		return nil, err
	}
	if server != nil && server.isRegistry() {
		return server.findPulled(ctx, a, name)
	}
	if server != nil {
		return server.find(ctx, name)
	}
	c, name, err := connectImages(a, arg)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, api.Errorf(api.BadRequest, "Missing image name").WithHint("see incus image list %s", arg)
	}
	i, _, err := c.Image(ctx, name)
	return i, err
}

func describeImage(a *cli.App, i *api.Image) string {
	var out strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&out, format+"\n", args...) }
	never := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}
		return a.FormatTime(t)
	}
	line("Fingerprint: %s", i.Fingerprint)
	line("Size: %s", textfmt.ImageSize(i.Size))
	line("Architecture: %s", i.Architecture)
	line("Type: %s", i.Type)
	line("Public: %s", strings.ToLower(cli.YesNo(i.Public)))
	line("Timestamps:")
	if !i.CreatedAt.IsZero() {
		line("    Created: %s", a.FormatTime(i.CreatedAt))
	}
	line("    Uploaded: %s", a.FormatTime(i.UploadedAt))
	line("    Expires: %s", never(i.ExpiresAt))
	line("    Last used: %s", never(i.LastUsedAt))
	line("Properties:")
	for _, key := range slices.Sorted(maps.Keys(i.Properties)) {
		line("    %s: %s", key, i.Properties[key])
	}
	line("Aliases:")
	for _, name := range aliasNames(*i) {
		line("    - %s", name)
	}
	line("Cached: %s", strings.ToLower(cli.YesNo(i.Cached)))
	line("Auto update: %s", map[bool]string{true: "enabled", false: "disabled"}[i.AutoUpdate])
	if from := i.UpdateSource; from != nil {
		line("Source:\n    Server: %s\n    Protocol: %s\n    Alias: %s", from.Server, from.Protocol, from.Alias)
	}
	if len(i.Profiles) == 0 {
		line("Profiles: []")
	} else {
		line("Profiles:\n    - %s", strings.Join(i.Profiles, "\n    - "))
	}
	if len(i.Locations) > 0 {
		line("Locations:\n    - %s", strings.Join(i.Locations, "\n    - "))
	}
	return out.String()
}

func showCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "show [<remote>:]<image>", Short: "Show the editable fields of an image as YAML",
		Args: cli.ArgsRange(1, 1), ValidArgsFunction: cli.CompleteInOrder(CompleteSource(a)),
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := getImage(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			return table.WriteYAML(a.Stdout, i.ImagePut)
		},
	}
}

const imageHelp = `### Editable fields of the image in YAML.
### Lines that begin with # are ignored.
###
### Example:
###   public: false
###   properties:
###     os: Debian
###     release: "13"
###   profiles:
###     - default`

func editCommand(a *cli.App) *cobra.Command {
	cmd := imageCommand(a, "edit [<remote>:]<image>", "Edit an image as YAML", 1, 1, func(ctx context.Context, c *client.Client, name string, _ []string) error {
		i, etag, err := c.Image(ctx, name)
		if err != nil {
			return err
		}
		if !a.StdinIsTerminal {
			etag = "" // piped input is not based on the version just read
		}
		return cli.EditObject(ctx, a, i.ImagePut, imageHelp, func(put api.ImagePut) error { return c.UpdateImage(ctx, i.Fingerprint, put, etag) })
	})
	cmd.Long = cmd.Short + ".\n\nIf stdin is not a terminal, the YAML is read from it."
	cmd.Example = "  incus image edit debian/13\n  incus image edit debian/13 < image.yaml"
	return cmd
}

func deleteCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "delete [<remote>:]<image>...", Aliases: []string{"rm", "remove"}, Short: "Delete images",
		Long:    "Delete images and their aliases.\n\nInstances created from them are not affected.",
		Example: "  incus image delete debian/13",
		Args:    cli.ArgsRange(1, -1), ValidArgsFunction: a.CompleteArgs(imageNames),
		RunE: a.OnEachName(func(ctx context.Context, c *client.Client, name string) error { return deleteImage(ctx, a, c, name) }),
	}
}

func deleteImage(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	i, _, err := c.Image(ctx, name)
	if errors.Is(err, api.NotFound) {
		return api.Errorf(api.NotFound, "Image not found: %s", name).WithHint("see incus image list")
	}
	if err != nil {
		return err
	}
	return removeImage(ctx, a, c, i.Fingerprint)
}

func removeImage(ctx context.Context, a *cli.App, c *client.Client, fingerprint string) error {
	op, err := c.DeleteImage(ctx, fingerprint)
	if err == nil {
		_, err = a.WaitBounded(ctx, c, op, "Deleting the image")
	}
	return err
}

func getCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "get-property [<remote>:]<image> <key>", Short: "Get an image property",
		Example: "  incus image get-property debian/13 release",
		Args:    cli.ArgsRange(2, 2), ValidArgsFunction: a.CompleteArgs(imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := getImage(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			value, ok := i.Properties[args[1]]
			if !ok {
				return api.Errorf(api.NotFound, "Property not found").WithHint("incus image info %s lists the properties", args[0])
			}
			fmt.Fprintln(a.Stdout, value)
			return nil
		},
	}
}

func setCommand(a *cli.App) *cobra.Command {
	cmd := imageCommand(a, "set-property [<remote>:]<image> <key>=<value>...", "Set image properties", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values, err := a.ReadKeyValues(args)
			if err != nil {
				return err
			}
			return setProperties(ctx, c, name, values)
		})
	cmd.Long = cmd.Short + ".\n\nAn empty value unsets the property. The value - is read from stdin."
	cmd.Example = "  incus image set-property debian/13 description=\"Debian for the shop\""
	return cmd
}

func unsetCommand(a *cli.App) *cobra.Command {
	return imageCommand(a, "unset-property [<remote>:]<image> <key>...", "Unset image properties", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return setProperties(ctx, c, name, cli.EmptyValues(args))
		})
}

func setProperties(ctx context.Context, c *client.Client, name string, values map[string]string) error {
	return modifyImage(ctx, c, name, func(i *api.Image) {
		if i.Properties == nil {
			i.Properties = map[string]string{}
		}
		for key, value := range values {
			i.Properties[key] = value
			if value == "" {
				delete(i.Properties, key)
			}
		}
	})
}

// modifyImage reads an image, changes it, and writes it back. It starts over after a concurrent update.
func modifyImage(ctx context.Context, c *client.Client, name string, change func(*api.Image)) error {
	return cli.RetryOnConflict(func() error {
		i, etag, err := c.Image(ctx, name)
		if err != nil {
			return err
		}
		change(i)
		return c.UpdateImage(ctx, i.Fingerprint, i.ImagePut, etag)
	})
}
