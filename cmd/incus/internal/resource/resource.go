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
func (n *Type[O, P]) Command(use, short string, least, most int, run cli.Action) *cobra.Command {
	return n.build(use, short, least, most, nil, run)
}

// MemberCommand is command with the flag --target, if the object may differ between members.
func (n *Type[O, P]) MemberCommand(use, short string, least, most int, run cli.Action) *cobra.Command {
	if !n.MemberSpecific && !n.Located {
		return n.Command(use, short, least, most, run)
	}
	target := new(string)
	cmd := n.build(use, short, least, most, target, run)
	n.App.AddTargetFlag(cmd, target)
	return cmd
}

// build makes a command. target may be nil.
func (n *Type[O, P]) build(use, short string, least, most int, target *string, run cli.Action) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cli.ArgsRange(least, most), ValidArgsFunction: n.App.CompleteArgs(n.Names),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := n.find(cmd, args[0], target)
			if err != nil {
				return err
			}
			return run(cmd.Context(), c, name, args[1:])
		},
	}
}

// find splits "[remote:]name", and returns a client of the remote, or of the member that target names, and the name.
func (n *Type[O, P]) find(cmd *cobra.Command, arg string, target *string) (*client.Client, string, error) {
	c, name, err := n.App.Connect(arg)
	switch {
	case err != nil:
	case name == "":
		err = api.Errorf(api.BadRequest, "Missing %s name", n.Noun).WithHint("usage: %s", cmd.UseLine())
	case target != nil:
		c, err = cli.WithTarget(cmd.Context(), c, *target)
	}
	return c, name, err
}

// LocatedCommand is command for changes of the whole object. It has the flag --target only if the object is on one member.
func (n *Type[O, P]) LocatedCommand(use, short string, least, most int, run cli.Action) *cobra.Command {
	if !n.Located {
		return n.Command(use, short, least, most, run)
	}
	return n.MemberCommand(use, short, least, most, run)
}

// Usage returns the beginning of a usage line.
func (n *Type[O, P]) Usage(verb string) string { return verb + " [<remote>:]" + n.Argument }

// Example returns an example of a command. rest comes after the name.
func (n *Type[O, P]) Example(verb, rest string) string {
	return strings.TrimRight("  incus "+n.Path+" "+verb+" "+n.ExampleName+" "+rest, " ")
}

// TargetExamples returns an example for a command of MemberCommand. If the command has --target, there is a second example with it.
func (n *Type[O, P]) TargetExamples(verb, rest string) string {
	text := n.Example(verb, rest)
	if n.MemberSpecific || n.Located {
		text += "\n" + text + " --target server1"
	}
	return text
}

// placeLines is lines for the commands of LocatedCommand.
func (n *Type[O, P]) placeLines(verb, rest string) string {
	if !n.Located {
		return n.Example(verb, rest)
	}
	return n.TargetExamples(verb, rest)
}

func (n *Type[O, P]) ShowCommand() *cobra.Command {
	measured := false
	cmd := n.MemberCommand(n.Usage("show"), "Show a "+n.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if measured {
				found, err := n.Resources(c, ctx, name)
				if err != nil {
					return err
				}
				return table.WriteYAML(n.App.Stdout, found)
			}
			object, _, err := n.Get(c, ctx, name)
			if err != nil {
				return err
			}
			return table.WriteYAML(n.App.Stdout, object)
		})
	if n.MemberSpecific {
		cmd.Long = cmd.Short + ".\n\nKeys that are each member's own are shown with --target only."
	}
	if n.Resources != nil {
		cmd.Flags().BoolVar(&measured, "resources", false, "Show what it has room for and uses instead")
	}
	cmd.Example = n.TargetExamples("show", "")
	return cmd
}

func (n *Type[O, P]) GetCommand() *cobra.Command {
	var isProperty bool
	cmd := n.MemberCommand(n.Usage("get")+" <key>", "Print a configuration key of a "+n.Noun, 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			object, _, err := n.Get(c, ctx, name)
			if err != nil {
				return err
			}
			value, isSet := (*n.Config(n.Writable(object)))[args[0]]
			switch {
			case isProperty:
				if value, err = property(object, n.Noun, name, args[0]); err != nil {
					return err
				}
			case !isSet && n.MissingKeyFormat != "":
				return fmt.Errorf(n.MissingKeyFormat, args[0], name)
			case !isSet && !n.BlankIfUnset:
				return nil
			}
			fmt.Fprintln(n.App.Stdout, value)
			return nil
		})
	cmd.Example = n.TargetExamples("get", n.key()) + "\n" + n.Example("get", "-p description")
	return n.withProperty(cmd, &isProperty, properties[O]())
}

func (n *Type[O, P]) SetCommand() *cobra.Command {
	var isProperty bool
	cmd := n.MemberCommand(n.Usage("set")+" <key>=<value>...", "Set configuration keys of a "+n.Noun, 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values, err := n.App.ReadKeyValues(args)
			if err != nil {
				return err
			}
			return n.change(ctx, c, name, values, isProperty)
		})
	cmd.Long = cmd.Short + ".\n\nAn empty value unsets a key; the value - is read from stdin."
	if n.MemberSpecific {
		cmd.Long += "\nKeys that are each member's own, and only those, are set with --target."
	}
	cmd.Example = n.Example("set", n.ExamplePair) + "\n" + n.Example("set", "-p description=\"The one beside the window\"")
	n.withProperty(cmd, &isProperty, properties[P]())
	// Keys are not completed here: the shell would add a space after the key, but key=value is one argument.
	cmd.ValidArgsFunction = n.App.CompleteArgs(n.Names)
	return cmd
}

func (n *Type[O, P]) UnsetCommand() *cobra.Command {
	var isProperty bool
	cmd := n.MemberCommand(n.Usage("unset")+" <key>...", "Unset configuration keys of a "+n.Noun, 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values := make(map[string]string, len(args))
			for _, key := range args {
				values[key] = ""
			}
			return n.change(ctx, c, name, values, isProperty)
		})
	cmd.Example = n.Example("unset", n.key())
	return n.withProperty(cmd, &isProperty, properties[P]())
}

// withProperty adds --property to a command that reads or writes a key. names are the properties that it can have.
func (n *Type[O, P]) withProperty(cmd *cobra.Command, isProperty *bool, names []string) *cobra.Command {
	cmd.Flags().BoolVarP(isProperty, "property", "p", false, "The key is a property, not a configuration key: "+strings.Join(names, ", "))
	cmd.ValidArgsFunction = n.App.CompleteArgs(n.Names, func(ctx context.Context, c *client.Client, args []string) ([]string, error) {
		if *isProperty {
			return names, nil
		}
		object, _, err := n.Get(c, ctx, args[0])
		if err != nil {
			return nil, err
		}
		return slices.Sorted(maps.Keys(*n.Config(n.Writable(object)))), nil
	})
	return cmd
}

// key returns the key of the pair in examples.
func (n *Type[O, P]) key() string {
	key, _, _ := strings.Cut(n.ExamplePair, "=")
	return key
}

// change sets keys of an object. Keys with an empty value are unset. Where they are not set, they are sent as they are,
// so that the server refuses a key that it does not know. If somebody else changes the object at the same
// time, change tries again.
func (n *Type[O, P]) change(ctx context.Context, c *client.Client, name string, values map[string]string, isProperty bool) error {
	return cli.RetryOnConflict(func() error { return n.changeOnce(ctx, c, name, values, isProperty) })
}

func (n *Type[O, P]) changeOnce(ctx context.Context, c *client.Client, name string, values map[string]string, isProperty bool) error {
	object, etag, err := n.Get(c, ctx, name)
	if err != nil {
		return err
	}
	part := n.Writable(object)
	config := maps.Clone(*n.Config(part))
	if config == nil {
		config = api.ConfigMap{}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		_, isSet := config[key]
		switch value := values[key]; {
		case isProperty:
			if err := setProperty(part, n.Noun, name, key, value); err != nil {
				return err
			}
		case value == "" && isSet:
			delete(config, key)
		default:
			config[key] = value
		}
	}
	*n.Config(part) = config
	return n.Put(c, ctx, name, *part, etag)
}

func (n *Type[O, P]) EditCommand() *cobra.Command {
	cmd := n.MemberCommand(n.Usage("edit"), "Edit a "+n.Noun+" as YAML", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			object, etag, err := n.Get(c, ctx, name)
			if err != nil {
				return err
			}
			if !n.App.StdinIsTerminal {
				// The output of "show" is accepted, too. It has more fields, which are ignored. It is sent without an
				// ETag, because it was not made from the present object.
				return cli.EditObject(ctx, n.App, *object, "", func(changed O) error { return n.Put(c, ctx, name, *n.Writable(&changed), "") })
			}
			return cli.EditObject(ctx, n.App, *n.Writable(object), n.help(), func(changed P) error { return n.Put(c, ctx, name, changed, etag) })
		})
	cmd.Long = cmd.Short + ".\n\nWhen stdin is no terminal, the YAML is read from there."
	name := n.ExampleName[strings.LastIndexByte(n.ExampleName, ' ')+1:]
	cmd.Example = n.Example("edit", "") + "\n" + n.Example("edit", "< "+name+".yaml")
	return cmd
}

// help returns the comment above the text in the editor.
func (n *Type[O, P]) help() string {
	text := "### This is the writable part of a " + n.Noun + ", as YAML.\n### Lines that begin with # are ignored.\n###\n### A sample:\n"
	for line := range strings.Lines(n.ExampleYAML) {
		text += "###   " + line
	}
	return text
}

// DeleteCommand deletes objects one after the other. If one stays, it goes on with the others.
func (n *Type[O, P]) DeleteCommand() *cobra.Command {
	var target string
	cmd := &cobra.Command{
		Use: n.Usage("delete") + "...", Aliases: []string{"rm", "remove"}, Short: "Delete " + n.Noun + "s",
		Example: n.placeLines("delete", ""), Args: cli.ArgsRange(1, -1),
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, start string) ([]string, cobra.ShellCompDirective) {
			return n.App.CompleteArgs(n.Names)(cmd, nil, start)
		},
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return n.App.ForEach(args, func(arg string) error {
			c, name, err := n.find(cmd, arg, &target)
			if err != nil {
				return err
			}
			if err := n.Delete(c, cmd.Context(), name); err != nil {
				if len(args) > 1 {
					err = fmt.Errorf("%s: %w", arg, err)
				}
				return err
			}
			n.App.Infof(n.DeletedFormat, name)
			return nil
		})
	}
	if n.Located {
		n.App.AddTargetFlag(cmd, &target)
	}
	return cmd
}

func (n *Type[O, P]) RenameCommand() *cobra.Command {
	cmd := n.LocatedCommand(n.Usage("rename")+" <new-name>", "Rename a "+n.Noun, 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			if err := n.Rename(c, ctx, name, args[0]); err != nil {
				return err
			}
			n.App.Infof(n.RenamedFormat, name, args[0])
			return nil
		})
	cmd.Aliases = []string{"mv"}
	cmd.Example = n.placeLines("rename", "spare")
	return cmd
}

// CommonCommands returns the commands that every noun has.
func (n *Type[O, P]) CommonCommands() []*cobra.Command {
	cmds := []*cobra.Command{n.ShowCommand(), n.GetCommand(), n.SetCommand(), n.UnsetCommand(), n.EditCommand(), n.DeleteCommand()}
	if n.Rename != nil {
		cmds = append(cmds, n.RenameCommand())
	}
	return cmds
}
