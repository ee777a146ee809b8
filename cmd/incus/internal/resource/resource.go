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
	"incusd/cmd/incus/internal/table"
)

// A Type is a kind of object with a description and a configuration. It has the commands that all such objects share:
// show, get, set, unset, edit, delete and rename. It can also read a new object. O is the object as the API shows it,
// and P its writable part.
type Type[O, P any] struct {
	App *cli.App
	// Path comes before the noun's commands, such as "storage". words are the words for people, such as "storage
	// pool". argument stands for the object's name in a usage line.
	Path, Noun, Argument string
	// ExampleName is a name, and pair a key with a value, for help texts.
	ExampleName, ExamplePair string
	// ExampleYAML is the writable part of an example as YAML, to show to users who edit an object.
	ExampleYAML string

	// These functions have the client as their first parameter, so that the client's methods can be used directly.
	Get      func(*client.Client, context.Context, string) (*O, string, error)
	Put      func(*client.Client, context.Context, string, P, string) error
	Delete   func(*client.Client, context.Context, string) error
	Rename   func(c *client.Client, ctx context.Context, name, to string) error // nil if the object cannot be renamed
	Writable func(*O) *P
	Config   func(*P) *api.ConfigMap
	// Resources returns the data for show --resources. It is nil if nothing can be measured.
	Resources func(*client.Client, context.Context, string) (*api.ResourcesStoragePool, error)
	// MemberSpecific is true if each member has keys of its own for the object.
	MemberSpecific bool
	// Located is true if each object is on one member, and other members may have one of the same name.
	Located bool
	// Names returns the names of the existing objects, for completion.
	Names cli.ArgCompleter
	// MissingKeyFormat is the message for a key that is not set, with key and name. If it is "", nothing is printed, or with blank
	// an empty line.
	MissingKeyFormat string
	BlankIfUnset     bool
	// DeletedFormat and renamed are the messages after these changes, with the name.
	DeletedFormat, RenamedFormat string
}

// Command returns a command whose first argument is the name of an object.
func (r *Type[O, P]) Command(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	return r.build(use, short, minArgs, maxArgs, nil, run)
}

// MemberCommand is command with the flag --target, if the object may differ between members.
func (r *Type[O, P]) MemberCommand(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	if !r.MemberSpecific && !r.Located {
		return r.Command(use, short, minArgs, maxArgs, run)
	}
	target := new(string)
	cmd := r.build(use, short, minArgs, maxArgs, target, run)
	r.App.AddTargetFlag(cmd, target)
	return cmd
}

// build makes a command. target may be nil.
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

// connect splits "[remote:]name", and returns a client of the remote, or of the member that target names, and the name.
func (r *Type[O, P]) connect(cmd *cobra.Command, arg string, target *string) (*client.Client, string, error) {
	c, name, err := r.App.Connect(arg)
	switch {
	case err != nil:
	case name == "":
		err = api.Errorf(api.BadRequest, "Missing %s name", r.Noun).WithHint("usage: %s", cmd.UseLine())
	case target != nil:
		c, err = cli.WithTarget(cmd.Context(), c, *target)
	}
	return c, name, err
}

// LocatedCommand is command for changes of the whole object. It has the flag --target only if the object is on one member.
func (r *Type[O, P]) LocatedCommand(use, short string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	if !r.Located {
		return r.Command(use, short, minArgs, maxArgs, run)
	}
	return r.MemberCommand(use, short, minArgs, maxArgs, run)
}

// Usage returns the beginning of a usage line.
func (r *Type[O, P]) Usage(verb string) string { return verb + " [<remote>:]" + r.Argument }

// Example returns an example of a command. rest comes after the name.
func (r *Type[O, P]) Example(verb, rest string) string {
	return strings.TrimRight("  incus "+r.Path+" "+verb+" "+r.ExampleName+" "+rest, " ")
}

// TargetExamples returns an example for a command of MemberCommand. If the command has --target, there is a second example with it.
func (r *Type[O, P]) TargetExamples(verb, rest string) string {
	text := r.Example(verb, rest)
	if r.MemberSpecific || r.Located {
		text += "\n" + text + " --target server1"
	}
	return text
}

// locatedExamples is lines for the commands of LocatedCommand.
func (r *Type[O, P]) locatedExamples(verb, rest string) string {
	if !r.Located {
		return r.Example(verb, rest)
	}
	return r.TargetExamples(verb, rest)
}

func (r *Type[O, P]) ShowCommand() *cobra.Command {
	showResources := false
	cmd := r.MemberCommand(r.Usage("show"), "Show a "+r.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if showResources {
				found, err := r.Resources(c, ctx, name)
				if err != nil {
					return err
				}
				return table.WriteYAML(r.App.Stdout, found)
			}
			object, _, err := r.Get(c, ctx, name)
			if err != nil {
				return err
			}
			return table.WriteYAML(r.App.Stdout, object)
		})
	if r.MemberSpecific {
		cmd.Long = cmd.Short + ".\n\nKeys that are each member's own are shown with --target only."
	}
	if r.Resources != nil {
		cmd.Flags().BoolVar(&showResources, "resources", false, "Show what it has room for and uses instead")
	}
	cmd.Example = r.TargetExamples("show", "")
	return cmd
}

func (r *Type[O, P]) GetCommand() *cobra.Command {
	var isProperty bool
	cmd := r.MemberCommand(r.Usage("get")+" <key>", "Print a configuration key of a "+r.Noun, 2, 2,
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
	cmd.Long = cmd.Short + ".\n\nAn empty value unsets a key; the value - is read from stdin."
	if r.MemberSpecific {
		cmd.Long += "\nKeys that are each member's own, and only those, are set with --target."
	}
	cmd.Example = r.Example("set", r.ExamplePair) + "\n" + r.Example("set", "-p description=\"The one beside the window\"")
	r.addPropertyFlag(cmd, &isProperty, properties[P]())
	// Keys are not completed here: the shell would add a space after the key, but key=value is one argument.
	cmd.ValidArgsFunction = r.App.CompleteArgs(r.Names)
	return cmd
}

func (r *Type[O, P]) UnsetCommand() *cobra.Command {
	var isProperty bool
	cmd := r.MemberCommand(r.Usage("unset")+" <key>...", "Unset configuration keys of a "+r.Noun, 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values := make(map[string]string, len(args))
			for _, key := range args {
				values[key] = ""
			}
			return r.updateKeys(ctx, c, name, values, isProperty)
		})
	cmd.Example = r.Example("unset", r.exampleKey())
	return r.addPropertyFlag(cmd, &isProperty, properties[P]())
}

// addPropertyFlag adds --property to a command that reads or writes a key. names are the properties that it can have.
func (r *Type[O, P]) addPropertyFlag(cmd *cobra.Command, isProperty *bool, names []string) *cobra.Command {
	cmd.Flags().BoolVarP(isProperty, "property", "p", false, "The key is a property, not a configuration key: "+strings.Join(names, ", "))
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

// exampleKey returns the key of the pair in examples.
func (r *Type[O, P]) exampleKey() string {
	key, _, _ := strings.Cut(r.ExamplePair, "=")
	return key
}

// updateKeys sets keys of an object. Keys with an empty value are unset. Where they are not set, they are sent as they are,
// so that the server refuses a key that it does not know. If somebody else changes the object at the same
// time, change tries again.
func (r *Type[O, P]) updateKeys(ctx context.Context, c *client.Client, name string, values map[string]string, isProperty bool) error {
	return cli.RetryOnConflict(func() error { return r.tryUpdateKeys(ctx, c, name, values, isProperty) })
}

func (r *Type[O, P]) tryUpdateKeys(ctx context.Context, c *client.Client, name string, values map[string]string, isProperty bool) error {
	object, etag, err := r.Get(c, ctx, name)
	if err != nil {
		return err
	}
	writable := r.Writable(object)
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
	return r.Put(c, ctx, name, *writable, etag)
}

func (r *Type[O, P]) EditCommand() *cobra.Command {
	cmd := r.MemberCommand(r.Usage("edit"), "Edit a "+r.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			object, etag, err := r.Get(c, ctx, name)
			if err != nil {
				return err
			}
			if !r.App.StdinIsTerminal {
				// The output of "show" is accepted, too. It has more fields, which are ignored. It is sent without an
				// ETag, because it was not made from the present object.
				return cli.EditObject(ctx, r.App, *object, "", func(changed O) error { return r.Put(c, ctx, name, *r.Writable(&changed), "") })
			}
			return cli.EditObject(ctx, r.App, *r.Writable(object), r.editHelp(), func(changed P) error { return r.Put(c, ctx, name, changed, etag) })
		})
	cmd.Long = cmd.Short + ".\n\nWhen stdin is no terminal, the YAML is read from there."
	name := r.ExampleName[strings.LastIndexByte(r.ExampleName, ' ')+1:]
	cmd.Example = r.Example("edit", "") + "\n" + r.Example("edit", "< "+name+".yaml")
	return cmd
}

// editHelp returns the comment above the text in the editor.
func (r *Type[O, P]) editHelp() string {
	text := "### This is the writable part of a " + r.Noun + ", as YAML.\n### Lines that begin with # are ignored.\n###\n### A sample:\n"
	for line := range strings.Lines(r.ExampleYAML) {
		text += "###   " + line
	}
	return text
}

// DeleteCommand deletes objects one after the other. If one stays, it goes on with the others.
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

func (r *Type[O, P]) RenameCommand() *cobra.Command {
	cmd := r.LocatedCommand(r.Usage("rename")+" <new-name>", "Rename a "+r.Noun, 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			if err := r.Rename(c, ctx, name, args[0]); err != nil {
				return err
			}
			r.App.Infof(r.RenamedFormat, name, args[0])
			return nil
		})
	cmd.Aliases = []string{"mv"}
	cmd.Example = r.locatedExamples("rename", "spare")
	return cmd
}

// CommonCommands returns the commands that every noun has.
func (r *Type[O, P]) CommonCommands() []*cobra.Command {
	cmds := []*cobra.Command{r.ShowCommand(), r.GetCommand(), r.SetCommand(), r.UnsetCommand(), r.EditCommand(), r.DeleteCommand()}
	if r.Rename != nil {
		cmds = append(cmds, r.RenameCommand())
	}
	return cmds
}
