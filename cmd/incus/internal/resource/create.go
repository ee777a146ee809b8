package resource

import (
	"maps"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// AddDescriptionFlag adds --description to a create command.
func (r *Type[O, P]) AddDescriptionFlag(cmd *cobra.Command, description *string) {
	cmd.Flags().StringVar(description, "description", "", "Set the description of the "+r.Noun+" to `TEXT`")
}

// ReadNew builds the writable fields of a new resource. It reads YAML from stdin unless that is a terminal, then
// applies the key=value pairs and the description on top. The output of "show" is accepted as input; read-only fields
// are ignored.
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

// read reads a resource from stdin. It returns the zero value if stdin is a terminal.
func (r *Type[O, P]) read() (O, error) { return cli.ReadObject[O](r.App) }

// TwoPhaseHelp is the help text for resources that can be defined on each member first. Its %s takes examples of
// member-specific keys.
const TwoPhaseHelp = "\n\nIn a cluster, one command creates it on all members, unless they need member-specific keys, such as\n" +
	"%s. In that case, first run the command for each member with --target and only those keys.\n" +
	"Then run it once without --target. If a member fails that last command, repeat it without keys to retry.\n\n" +
	"If stdin is not a terminal, the description and configuration are read from it as YAML."

// PrintCreated confirms either phase of a creation: pending on target, or created.
func PrintCreated(a *cli.App, noun, name, target string) {
	if target != "" {
		a.Infof("%s %s pending on member %s", noun, name, target)
	} else {
		a.Infof("%s %s created", noun, name)
	}
}
