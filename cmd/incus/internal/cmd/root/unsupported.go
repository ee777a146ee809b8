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
	{"", "snapshot", "instances have no snapshots yet", "copy the instance, which may run: incus copy INSTANCE NAME"},
	{"", "export import", "instances have no backups yet", "make an image of the instance, and write it to a file: incus publish, incus image export"},
	{"", "port-forward", "it forwards no ports", "ssh can do that: ssh -L PORT:ADDRESS:PORT SERVER, with the instance's address from incus list"},
	{"", "low-level debug", "it is for virtual machines", "see incus info INSTANCE --show-log"},

	{"admin", "os", "it is for servers with IncusOS", "use the tools of the server's own system"},
	{"admin", "recover", "pools are known by a mark on their disk", "a server in the place of a dead member uses its disks on: incus cluster replace"},
	{"admin", "sql", "there is no SQL database", "the API shows what is stored: incus query /1.0/profiles?recursion=1"},

	{"network", "acl address-set", "networks have no access lists", "filter with rules of your own on the servers: nft"},
	{"network", "forward load-balancer", "networks forward no addresses", "use rules of your own on the servers (nft), or a proxy in an instance"},
	{"network", "integration peer peer-group", "it is for ovn networks", "a network of the type physical leads to other networks"},
	{"network", "zone", "there are no DNS zones", "a bridge answers for its own instances: see dns.domain and dns.mode in docs/networks.md"},

	{"storage", "bucket", "there is no object storage", "run a server for it in an instance, on a storage volume"},
	{"storage volume", "copy cp", "volumes cannot be copied yet", "make another volume, attach both to an instance, and copy the files there"},
	{"storage volume", "snapshot", "volumes have no snapshots yet", "attach the volume to an instance, and copy its files: incus storage volume attach"},
	{"storage volume", "export import", "volumes have no backups yet", "attach the volume to an instance, and copy its files: incus file pull -r, incus file push -r"},
	{"storage volume", "file", "files are reached through instances only", "attach the volume to an instance: incus storage volume attach; then: incus file"},
	{"storage volume", "bitmap nbd", "it is for virtual machines", "attach the volume to an instance: incus storage volume attach"},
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
