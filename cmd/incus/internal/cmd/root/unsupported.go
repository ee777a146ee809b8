package root

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
)

// unsupportedCommands are the Incus commands that this version lacks. With any arguments, each fails with the reason
// and an alternative, because "unknown command" would suggest a typo.
var unsupportedCommands = []struct{ parent, names, reason, hint string }{
	{"", "low-level debug", "it applies only to virtual machines", "see incus info INSTANCE --show-log"},

	{"admin", "os", "it applies only to IncusOS", "use the tools of the host's operating system"},
	{"admin", "sql", "there is no SQL database", "query the API instead: incus query /1.0/profiles?recursion=1"},

	{"network", "load-balancer", "network load balancers are not supported", "run a load balancer in an instance, and publish it with incus network forward"},
	{"network", "integration peer peer-group", "it applies only to OVN networks", "use a network of type physical to connect to other networks"},
	{"network", "zone", "there are no DNS zones", "a bridge resolves the names of its own instances: see dns.domain and dns.mode in docs/how-to/networks.md"},

	{"storage", "bucket", "there is no object storage", "run an object storage server in an instance, on a storage volume"},
	{"storage volume", "bitmap nbd", "it applies only to virtual machines", "attach the volume to an instance: incus storage volume attach"},
}

// addUnsupported adds unsupportedCommands to the command tree.
func addUnsupported(root *cobra.Command) {
	for _, u := range unsupportedCommands {
		parent := root
		for name := range strings.FieldsSeq(u.parent) {
			parent = findChild(parent, name)
		}
		for name := range strings.FieldsSeq(u.names) {
			if findChild(parent, name) == nil {
				parent.AddCommand(unsupportedCommand(name, u.reason, u.hint))
			}
		}
	}
}

// findChild returns the subcommand of parent with that name or alias, or nil.
func findChild(parent *cobra.Command, name string) *cobra.Command {
	cmds := parent.Commands()
	i := slices.IndexFunc(cmds, func(c *cobra.Command) bool { return c.Name() == name || c.HasAlias(name) })
	if i < 0 {
		return nil
	}
	return cmds[i]
}

func unsupportedCommand(name, reason, hint string) *cobra.Command {
	return &cobra.Command{
		Use: name, Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return api.Errorf(api.NotImplemented, "This version does not have the command %q of Incus: %s", cmd.CommandPath(), reason).
				WithHint("%s", hint)
		},
	}
}
