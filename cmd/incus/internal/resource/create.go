package resource

import (
	"maps"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// AddDescriptionFlag adds --description to a command that makes an object.
func (r *Type[O, P]) AddDescriptionFlag(cmd *cobra.Command, description *string) {
	cmd.Flags().StringVar(description, "description", "", "Describe the "+r.Noun+" as `TEXT`")
}

// ReadNew reads the writable part of a new object. If stdin is no terminal, it reads YAML from there first. Then the
// key=value arguments and the description are added, and replace the same values from stdin. The output of "show" for
// another object is accepted, too; its other fields are ignored.
func (r *Type[O, P]) ReadNew(pairs []string, description string) (P, error) {
	object, err := r.read()
	if err != nil {
		return *r.Writable(&object), err
	}
	writable := r.Writable(&object)
	values, err := cli.ParseKeyValues(pairs)
	if err != nil {
		return *writable, err
	}
	config := r.Config(writable)
	if *config == nil {
		*config = api.ConfigMap{}
	}
	maps.Copy(*config, values)
	if description != "" {
		err = setProperty(writable, r.Noun, "", "description", description)
	}
	return *writable, err
}

// read reads an object from stdin. If stdin is a terminal, it returns an empty object.
func (r *Type[O, P]) read() (O, error) { return cli.ReadObject[O](r.App) }

// TwoPhaseHelp is the part of a help text about objects that must be defined for each member first.
const TwoPhaseHelp = "\n\nIn a cluster of several members this takes two steps: once for each member with --target\n" +
	"and the keys that are its own, such as %s, and then once without --target.\n" +
	"Where a member could not make it, the last command again, without keys, lets it try again.\n\n" +
	"When stdin is no terminal, description and configuration are read from there as YAML."

// PrintCreated confirms one of these two steps.
func PrintCreated(a *cli.App, noun, name, target string) {
	if target != "" {
		a.Infof("%s %s pending on member %s", noun, name, target)
	} else {
		a.Infof("%s %s created", noun, name)
	}
}
