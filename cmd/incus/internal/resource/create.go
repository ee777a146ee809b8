package resource

import (
	"context"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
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
	object, err := cli.ReadObject[O](r.App)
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

// TwoPhaseHelp is the help text for resources that can be defined on each member first. Its %s takes examples of
// member-specific keys.
const TwoPhaseHelp = "\n\nIn a cluster, one command creates it on all members, unless they need member-specific keys, such as\n" +
	"%s. In that case, first run the command for each member with --target and only those keys.\n" +
	"Then run it once without --target. If a member fails that last command, repeat it without keys to retry.\n\n" +
	"If stdin is not a terminal, the description and configuration are read from it as YAML."

// CreateCommand completes cmd, which has the help texts and the argument check, as the command that creates a resource. The
// name is followed by fixedArgs arguments, which create gets, and then by key=value pairs.
func (r *Type[O, P]) CreateCommand(
	cmd *cobra.Command, fixedArgs int, create func(ctx context.Context, c *client.Client, name string, put P, args []string) error,
) *cobra.Command {
	var target, description string
	var pairs []string
	cmd.RunE = r.App.OnName(func(ctx context.Context, c *client.Client, name string, args []string) error {
		put, err := r.ReadNew(append(pairs, args[fixedArgs:]...), description)
		if err != nil {
			return err
		}
		if c, err = cli.WithTarget(ctx, c, target); err != nil {
			return err
		}
		err = create(ctx, c, name, put, args[:fixedArgs])
		noun := strings.ToUpper(r.Noun[:1]) + r.Noun[1:]
		if target != "" {
			return r.App.ReportSuccess(err, "%s %s pending on member %s", noun, name, target)
		}
		return r.App.ReportSuccess(err, "%s %s created", noun, name)
	})
	r.AddDescriptionFlag(cmd, &description)
	if r.MemberSpecific {
		r.App.AddTargetFlag(cmd, &target)
	}
	if r.HasConfigFlag {
		cmd.Flags().StringArrayVarP(&pairs, "config", "c", nil, "Set a configuration key as `KEY=VALUE` (repeatable)")
		r.App.CompleteConfigFlag(cmd, r.KeysOf)
	}
	return cmd
}
