package network

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
)

type addressSetResource = resource.Type[api.NetworkAddressSet, api.NetworkAddressSetPut]

func addressSetType(a *cli.App) *addressSetResource {
	return resource.OfObjects((*client.Client).NetworkAddressSets, &addressSetResource{
		App: a, Path: "network address-set", Noun: "network address set", Argument: "<address-set>",
		ExampleName: "office", ExamplePair: "user.site=berlin",
		ExampleYAML:   "description: The office\naddresses:\n- 192.0.2.0/24\n- 2001:db8::1-2001:db8::9\n",
		DeletedFormat: "Network address set %s deleted", RenamedFormat: "Network address set %s renamed to %s",
		Writable: func(s *api.NetworkAddressSet) *api.NetworkAddressSetPut { return &s.NetworkAddressSetPut },
		Config:   func(s *api.NetworkAddressSetPut) *api.ConfigMap { return &s.Config },
	})
}

// addressSetCommand returns "incus network address-set".
func addressSetCommand(a *cli.App) *cobra.Command {
	r := addressSetType(a)
	remove := r.DeleteCommand()
	remove.Aliases = []string{"rm"} // "remove" removes addresses
	return cli.NewGroup("address-set", "Manage network address sets", addressSetCreateCommand(r), addressSetListCommand(r),
		addressAddCommand(r), addressRemoveCommand(r), r.ShowCommand(), r.GetCommand(), r.SetCommand(), r.UnsetCommand(),
		r.EditCommand(), r.RenameCommand(), remove)
}

func addressSetCreateCommand(r *addressSetResource) *cobra.Command {
	var description string
	cmd := r.Command(r.Usage("create")+" [<address>...] [<key>=<value>...]", "Create a network address set", 1, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			var addresses, pairs []string
			for _, arg := range args {
				if strings.Contains(arg, "=") {
					pairs = append(pairs, arg)
				} else {
					addresses = append(addresses, api.ParseList(arg)...)
				}
			}
			put, err := r.ReadNew(pairs, description)
			if err != nil {
				return err
			}
			put.Addresses = append(put.Addresses, addresses...)
			post := api.NetworkAddressSetsPost{NetworkAddressSetPost: api.NetworkAddressSetPost{Name: name}, NetworkAddressSetPut: put}
			if err := c.NetworkAddressSets().Create(ctx, post); err != nil {
				return err
			}
			r.App.Infof("Network address set %s created", name)
			return nil
		})
	cmd.Long = cmd.Short + ".\n\nThe rules of network ACLs refer to it as $NAME.\n\n" +
		"If stdin is not a terminal, the description, configuration and addresses are read from it as YAML."
	cmd.Example = r.Example("create", "192.0.2.0/24")
	r.AddDescriptionFlag(cmd, &description)
	return cmd
}

func addressSetListCommand(r *addressSetResource) *cobra.Command {
	columns := []listing.Column[api.NetworkAddressSet]{
		{Key: 'e', Title: "PROJECT", Cell: func(s api.NetworkAddressSet) string { return s.Project }},
		{Key: 'n', Title: "NAME", Cell: func(s api.NetworkAddressSet) string { return s.Name }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(s api.NetworkAddressSet) string { return s.Description }},
		{Key: 'a', Title: "ADDRESSES", Cell: func(s api.NetworkAddressSet) string { return strings.Join(s.Addresses, "\n") }},
		{Key: 'u', Title: "USED BY", Cell: func(s api.NetworkAddressSet) string { return strconv.Itoa(len(s.UsedBy)) }},
	}
	return r.ListCommand("ndau", columns)
}

func addressAddCommand(r *addressSetResource) *cobra.Command {
	cmd := r.Command(r.Usage("add")+" <address>...", "Add addresses, subnets or ranges to a network address set", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return r.Modify(ctx, c, name, func(set *api.NetworkAddressSetPut) error {
				set.Addresses = append(set.Addresses, args...)
				return nil
			})
		})
	cmd.Example = r.Example("add", "198.51.100.7 2001:db8::/64 10.1.0.1-10.1.0.9")
	return cmd
}

func addressRemoveCommand(r *addressSetResource) *cobra.Command {
	cmd := r.Command(r.Usage("remove")+" <address>...", "Remove addresses, subnets or ranges from a network address set", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return r.Modify(ctx, c, name, func(set *api.NetworkAddressSetPut) error {
				for _, address := range args {
					if !slices.Contains(set.Addresses, address) {
						return api.Errorf(api.NotFound, "One or more provided address isn't currently in the set: %q", address).
							WithHint("give it as incus network address-set show %s lists it", name)
					}
				}
				set.Addresses = slices.DeleteFunc(set.Addresses, func(address string) bool { return slices.Contains(args, address) })
				return nil
			})
		})
	cmd.Example = r.Example("remove", "198.51.100.7")
	return cmd
}
