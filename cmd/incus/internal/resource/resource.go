// Package resource builds the show, get, set, unset, edit, delete and rename commands for any API resource that has a
// description and a configuration map.
package resource

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// A Type describes a kind of API resource and builds its generic commands. O is the resource as the API returns it, and
// P holds its writable fields.
type Type[O, P any] struct {
	App *cli.App
	// Path is the command path, such as "storage". Noun names the resource in messages, such as "storage pool".
	// Argument is the placeholder for its name in usage lines.
	Path, Noun, Argument string
	// ExampleName and ExamplePair are a resource name and a key=value pair for help texts.
	ExampleName, ExamplePair string
	// ExampleYAML is the sample shown in the editor's header.
	ExampleYAML string

	// These functions take the client first, so that its method expressions can be used directly.
	Get      func(*client.Client, context.Context, string) (*O, string, error)
	Put      func(*client.Client, context.Context, string, P, string) error
	Delete   func(*client.Client, context.Context, string) error
	Rename   func(c *client.Client, ctx context.Context, name, to string) error // nil if unsupported
	Writable func(*O) *P
	Config   func(*P) *api.ConfigMap
	// Resources returns the usage for show --resources. It is nil if the type has none.
	Resources func(*client.Client, context.Context, string) (*api.ResourcesStoragePool, error)
	// MemberSpecific is true if the resource has member-specific keys.
	MemberSpecific bool
	// Located is true if each resource lives on one member, and its name is unique only there.
	Located bool
	// HasConfigFlag is true if the create command takes its keys with --config.
	HasConfigFlag bool
	// Names completes the names of existing resources.
	Names cli.ArgCompleter
	// KeysOf is the entity under which the server lists the keys, for completion. It is empty if the server does not list them.
	KeysOf string
	// MissingKeyFormat is the error format for an unset key; it takes the key and the resource name. If it is empty,
	// get prints nothing, or an empty line with BlankIfUnset.
	MissingKeyFormat string
	BlankIfUnset     bool
	// DeletedFormat and RenamedFormat are the confirmations. They take the name, or the old and new name.
	DeletedFormat, RenamedFormat string

	// list is set by OfObjects.
	list func(c *client.Client, ctx context.Context, allProjects bool) ([]O, error)
}

// Command returns a command whose first argument is a resource name.
func (r *Type[O, P]) Command(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	return r.build(use, short, minArgs, maxArgs, nil, run)
}

// MemberCommand is Command with --target, if the type is MemberSpecific or Located.
func (r *Type[O, P]) MemberCommand(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	if !r.MemberSpecific && !r.Located {
		return r.Command(use, short, minArgs, maxArgs, run)
	}
	target := new(string)
	cmd := r.build(use, short, minArgs, maxArgs, target, run)
	r.App.AddTargetFlag(cmd, target)
	return cmd
}

// build implements Command and MemberCommand. target may be nil.
func (r *Type[O, P]) build(use, short string, minArgs, maxArgs int, target *string, run cli.Action) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cli.ArgsRange(minArgs, maxArgs), ValidArgsFunction: r.App.CompleteArgs(r.Names),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := r.connect(cmd, args[0], target)
			if err != nil {
				return err
			}
			return run(cmd.Context(), c, name, args[1:])
		},
	}
}

// connect parses "[remote:]name" and returns the name and a client for the remote, directed at target if set.
func (r *Type[O, P]) connect(cmd *cobra.Command, arg string, target *string) (*client.Client, string, error) {
	c, name, err := r.App.Required(r.Noun+" name")(cmd, arg)
	if err == nil && target != nil {
		c, err = cli.WithTarget(cmd.Context(), c, *target)
	}
	return c, name, err
}

// LocatedCommand is Command for operations on a whole resource. It has --target only if the type is Located.
func (r *Type[O, P]) LocatedCommand(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	if !r.Located {
		return r.Command(use, short, minArgs, maxArgs, run)
	}
	return r.MemberCommand(use, short, minArgs, maxArgs, run)
}

// Usage returns the beginning of a usage line.
func (r *Type[O, P]) Usage(verb string) string { return verb + " [<remote>:]" + r.Argument }

// Example returns an example line for a command. rest follows the resource name.
func (r *Type[O, P]) Example(verb, rest string) string {
	return strings.TrimRight("  incus "+r.Path+" "+verb+" "+r.ExampleName+" "+rest, " ")
}

// TargetExamples returns the examples for a MemberCommand, including one with --target if it has that flag.
func (r *Type[O, P]) TargetExamples(verb, rest string) string {
	text := r.Example(verb, rest)
	if r.MemberSpecific || r.Located {
		text += "\n" + text + " --target server1"
	}
	return text
}

// locatedExamples is TargetExamples for a LocatedCommand.
func (r *Type[O, P]) locatedExamples(verb, rest string) string {
	if !r.Located {
		return r.Example(verb, rest)
	}
	return r.TargetExamples(verb, rest)
}

// ShowCommand returns the show command.
func (r *Type[O, P]) ShowCommand() *cobra.Command {
	showResources := false
	cmd := r.MemberCommand(r.Usage("show"), "Show a "+r.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if showResources {
				return r.App.PrintYAML(r.Resources(c, ctx, name))
			}
			object, _, err := r.Get(c, ctx, name)
			return r.App.PrintYAML(object, err)
		})
	if r.MemberSpecific {
		cmd.Long = cmd.Short + ".\n\nMember-specific keys are shown only with --target."
	}
	if r.Resources != nil {
		cmd.Flags().BoolVar(&showResources, "resources", false, "Show capacity and usage instead")
	}
	cmd.Example = r.TargetExamples("show", "")
	return cmd
}

// GetCommand returns the get command.
func (r *Type[O, P]) GetCommand() *cobra.Command {
	var isProperty bool
	cmd := r.MemberCommand(r.Usage("get")+" <key>", "Get a configuration value of a "+r.Noun, 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			object, _, err := r.Get(c, ctx, name)
			if err != nil {
				return err
			}
			value, isSet := (*r.Config(r.Writable(object)))[args[0]]
			switch {
			case isProperty:
				if value, err = getProperty(object, r.Noun, name, args[0]); err != nil {
					return err
				}
			case !isSet && r.MissingKeyFormat != "":
				return fmt.Errorf(r.MissingKeyFormat, args[0], name)
			case !isSet && !r.BlankIfUnset:
				return nil
			}
			fmt.Fprintln(r.App.Stdout, value)
			return nil
		})
	cmd.Example = r.TargetExamples("get", r.exampleKey()) + "\n" + r.Example("get", "-p description")
	return r.addPropertyFlag(cmd, &isProperty, properties[O]())
}

// SetCommand returns the set command.
func (r *Type[O, P]) SetCommand() *cobra.Command {
	var isProperty bool
	cmd := r.MemberCommand(r.Usage("set")+" <key>=<value>...", "Set configuration keys of a "+r.Noun, 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values, err := r.App.ReadKeyValues(args)
			if err != nil {
				return err
			}
			return r.updateKeys(ctx, c, name, values, isProperty)
		})
	cmd.Long = cmd.Short + ".\n\nAn empty value unsets the key. The value - is read from stdin."
	if r.MemberSpecific {
		cmd.Long += "\nUse --target for member-specific keys, and only for those."
	}
	cmd.Example = r.Example("set", r.ExamplePair) + "\n" + r.Example("set", "-p description=\"Used in production\"")
	r.addPropertyFlag(cmd, &isProperty, properties[P]())
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 || r.KeysOf == "" || isProperty {
			return r.App.CompleteArgs(r.Names)(cmd, args, toComplete)
		}
		return r.App.CompleteSettings(cmd, args[0], toComplete, false, r.KeysOf)
	}
	return cmd
}

// UnsetCommand returns the unset command.
func (r *Type[O, P]) UnsetCommand() *cobra.Command {
	var isProperty bool
	cmd := r.MemberCommand(r.Usage("unset")+" <key>...", "Unset configuration keys of a "+r.Noun, 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return r.updateKeys(ctx, c, name, cli.EmptyValues(args), isProperty)
		})
	cmd.Example = r.Example("unset", r.exampleKey())
	return r.addPropertyFlag(cmd, &isProperty, properties[P]())
}

// addPropertyFlag adds --property to a get, set or unset command. names are the valid properties.
func (r *Type[O, P]) addPropertyFlag(cmd *cobra.Command, isProperty *bool, names []string) *cobra.Command {
	cmd.Flags().BoolVarP(isProperty, "property", "p", false, "Treat the key as a property: "+strings.Join(names, ", "))
	cmd.ValidArgsFunction = r.App.CompleteArgs(r.Names, func(ctx context.Context, c *client.Client, args []string) ([]string, error) {
		if *isProperty {
			return names, nil
		}
		object, _, err := r.Get(c, ctx, args[0])
		if err != nil {
			return nil, err
		}
		return slices.Sorted(maps.Keys(*r.Config(r.Writable(object)))), nil
	})
	return cmd
}

// exampleKey returns the key of ExamplePair.
func (r *Type[O, P]) exampleKey() string {
	key, _, _ := strings.Cut(r.ExamplePair, "=")
	return key
}

// Modify reads a resource, changes its writable fields, and writes them back. It starts over after a concurrent update.
func (r *Type[O, P]) Modify(ctx context.Context, c *client.Client, name string, change func(*P) error) error {
	return cli.RetryOnConflict(func() error {
		object, etag, err := r.Get(c, ctx, name)
		if err != nil {
			return err
		}
		if err := change(r.Writable(object)); err != nil {
			return err
		}
		return r.Put(c, ctx, name, *r.Writable(object), etag)
	})
}

// updateKeys sets keys of a resource, retrying on conflict. An empty value unsets its key. If that key is not set, it
// is sent anyway, so that the server rejects an unknown key.
func (r *Type[O, P]) updateKeys(ctx context.Context, c *client.Client, name string, values map[string]string, isProperty bool) error {
	return r.Modify(ctx, c, name, func(writable *P) error { return r.setKeys(writable, name, values, isProperty) })
}

func (r *Type[O, P]) setKeys(writable *P, name string, values map[string]string, isProperty bool) error {
	config := maps.Clone(*r.Config(writable))
	if config == nil {
		config = api.ConfigMap{}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		_, isSet := config[key]
		switch value := values[key]; {
		case isProperty:
			if err := setProperty(writable, r.Noun, name, key, value); err != nil {
				return err
			}
		case value == "" && isSet:
			delete(config, key)
		default:
			config[key] = value
		}
	}
	*r.Config(writable) = config
	return nil
}

// EditCommand returns the edit command.
func (r *Type[O, P]) EditCommand() *cobra.Command {
	cmd := r.MemberCommand(r.Usage("edit"), "Edit a "+r.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			object, etag, err := r.Get(c, ctx, name)
			if err != nil {
				return err
			}
			if !r.App.StdinIsTerminal {
				// Accept the output of "show" and ignore its read-only fields. Send no ETag, because piped input is not
				// based on the version just read.
				return cli.EditObject(ctx, r.App, *object, "", func(changed O) error { return r.Put(c, ctx, name, *r.Writable(&changed), "") })
			}
			return cli.EditObject(ctx, r.App, *r.Writable(object), r.editHelp(), func(changed P) error { return r.Put(c, ctx, name, changed, etag) })
		})
	cmd.Long = cmd.Short + ".\n\nIf stdin is not a terminal, the YAML is read from it."
	name := r.ExampleName[strings.LastIndexByte(r.ExampleName, ' ')+1:]
	cmd.Example = r.Example("edit", "") + "\n" + r.Example("edit", "< "+name+".yaml")
	return cmd
}

// editHelp returns the header comment for the editor.
func (r *Type[O, P]) editHelp() string {
	text := "### Editable fields of the " + r.Noun + " in YAML.\n### Lines that begin with # are ignored.\n###\n### Example:\n"
	for line := range strings.Lines(r.ExampleYAML) {
		text += "###   " + line
	}
	return text
}

// DeleteCommand returns the delete command. It deletes its arguments in order and continues after failures.
func (r *Type[O, P]) DeleteCommand() *cobra.Command {
	var target string
	cmd := &cobra.Command{
		Use: r.Usage("delete") + "...", Aliases: []string{"rm", "remove"}, Short: "Delete " + r.Noun + "s",
		Example: r.locatedExamples("delete", ""), Args: cli.ArgsRange(1, -1),
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, toComplete string) ([]string, cobra.ShellCompDirective) {
			return r.App.CompleteArgs(r.Names)(cmd, nil, toComplete)
		},
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return r.App.ForEach(args, func(arg string) error {
			c, name, err := r.connect(cmd, arg, &target)
			if err != nil {
				return err
			}
			if err := r.Delete(c, cmd.Context(), name); err != nil {
				if len(args) > 1 {
					err = fmt.Errorf("%s: %w", arg, err)
				}
				return err
			}
			r.App.Infof(r.DeletedFormat, name)
			return nil
		})
	}
	if r.Located {
		r.App.AddTargetFlag(cmd, &target)
	}
	return cmd
}

// RenameCommand returns the rename command.
func (r *Type[O, P]) RenameCommand() *cobra.Command {
	cmd := r.LocatedCommand(r.Usage("rename")+" <new-name>", "Rename a "+r.Noun, 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			err := r.Rename(c, ctx, name, args[0])
			return r.App.ReportSuccess(err, r.RenamedFormat, name, args[0])
		})
	cmd.Aliases = []string{"mv"}
	cmd.Example = r.locatedExamples("rename", "spare")
	return cmd
}

// CommonCommands returns all generic commands that the type supports.
func (r *Type[O, P]) CommonCommands() []*cobra.Command {
	cmds := []*cobra.Command{r.ShowCommand(), r.GetCommand(), r.SetCommand(), r.UnsetCommand(), r.EditCommand(), r.DeleteCommand()}
	if r.Rename != nil {
		cmds = append(cmds, r.RenameCommand())
	}
	return cmds
}
