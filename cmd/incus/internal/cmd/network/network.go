// Package network implements "incus network".
package network

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
	"incusd/internal/shared/textfmt"
)

func networkType(a *cli.App) *resource.Type[api.Network, api.NetworkPut] {
	return &resource.Type[api.Network, api.NetworkPut]{
		App: a, Path: "network", Noun: "network", Argument: "<network>", MemberSpecific: true,
		ExampleName: "incusbr0", ExamplePair: "ipv4.address=10.1.2.1/24",
		ExampleYAML:   "description: For the web servers\nconfig:\n  ipv4.address: 10.1.2.1/24\n  ipv4.nat: \"true\"\n",
		DeletedFormat: "Network %s deleted", RenamedFormat: "Network %s renamed to %s",
		Get:      (*client.Client).Network,
		Put:      updateNetwork,
		Delete:   (*client.Client).DeleteNetwork,
		Rename:   (*client.Client).RenameNetwork,
		Writable: func(n *api.Network) *api.NetworkPut { return &n.NetworkPut },
		Config:   func(n *api.NetworkPut) *api.ConfigMap { return &n.Config },
		Names:    cli.NamesIn("networks"),
	}
}

// updateNetwork updates a network, with a specific error for unmanaged interfaces, which are listed as networks too.
func updateNetwork(c *client.Client, ctx context.Context, name string, put api.NetworkPut, etag string) error {
	err := c.UpdateNetwork(ctx, name, put, etag)
	if errors.Is(err, api.NotFound) {
		if network, _, err := c.Network(ctx, name); err == nil && !network.Managed {
			return api.Errorf(api.BadRequest, "Only managed networks can be modified").WithHint("%s is an interface of the server; incus network list shows which are managed", name)
		}
	}
	return err
}

// NewCommand returns "incus network".
func NewCommand(a *cli.App) *cobra.Command {
	profiles, instances := device.ProfileOwner(a), device.InstanceOwner(a)
	cmds := append([]*cobra.Command{createCommand(a), listCommand(a), infoCommand(a), leasesCommand(a), allocationsCommand(a), forwardCommand(a),
		aclCommand(a), addressSetCommand(a),
		attachCommand(a, profiles), detachCommand(a, profiles), attachCommand(a, instances), detachCommand(a, instances)},
		networkType(a).CommonCommands()...)
	return cli.NewGroup("network", "Manage networks", cmds...)
}

func createCommand(a *cli.App) *cobra.Command {
	var kind string
	cmd := &cobra.Command{
		Use: "create [<remote>:]<network> [<key>=<value>...]", Aliases: []string{"add"},
		Short: "Create a network",
		Long:  "Create a network." + fmt.Sprintf(resource.TwoPhaseHelp, "parent"),
		Example: "  incus network create incusbr0 ipv4.address=10.1.2.1/24\n\n" +
			"  incus network create uplink --type physical parent=eth1 --target server1\n" +
			"  incus network create uplink --type physical parent=eth0 --target server2\n" +
			"  incus network create uplink --type physical",
		Args:              cli.ArgsRange(1, -1),
		ValidArgsFunction: a.CompleteArgs(),
	}
	cmd.Flags().StringVarP(&kind, "type", "t", "", "Network `TYPE`: bridge (default), macvlan, physical or sriov")
	cli.MustCompleteFlag(cmd, "type", cobra.FixedCompletions([]string{"bridge", "macvlan", "physical", "sriov"}, cobra.ShellCompDirectiveNoFileComp))
	create := func(ctx context.Context, c *client.Client, name string, put api.NetworkPut, _ []string) error {
		return c.CreateNetwork(ctx, api.NetworksPost{NetworkPut: put, Name: name, Type: kind})
	}
	return networkType(a).CreateCommand(cmd, 0, create)
}

func networkColumns() []listing.Column[api.Network] {
	return []listing.Column[api.Network]{
		{Key: 'e', Title: "PROJECT", Cell: func(n api.Network) string { return n.Project }},
		{Key: 'n', Title: "NAME", Cell: func(n api.Network) string { return n.Name }},
		{Key: 't', Title: "TYPE", Cell: func(n api.Network) string { return n.Type }},
		{Key: 'm', Title: "MANAGED", Cell: func(n api.Network) string { return cli.YesNo(n.Managed) }},
		{Key: '4', Title: "IPV4", Cell: func(n api.Network) string { return n.Config["ipv4.address"] }},
		{Key: '6', Title: "IPV6", Cell: func(n api.Network) string { return n.Config["ipv6.address"] }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(n api.Network) string { return n.Description }},
		{Key: 'u', Title: "USED BY", Cell: func(n api.Network) string { return strconv.Itoa(len(n.UsedBy)) }},
		{Key: 's', Title: "STATE", Cell: func(n api.Network) string { return strings.ToUpper(n.Status) }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var target string
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List networks and host interfaces",
		Long: "List networks, and the host interfaces of the member that handles the request (see --target).\n\n" +
			"The state is ERRORED if a member failed to create the network; \"incus network show\" gives the cause.\n\n" +
			listing.FilterHelp("type=bridge") + listing.ColumnHelp(networkColumns()),
		Example: "  incus network list\n  incus network list type=bridge --all-projects\n  incus network list -c ns -f csv --target server2",
		RunE: listing.RunFiltered(a, &flags, networkColumns(), func(ctx context.Context, c *client.Client) ([]api.Network, error) {
			c, err := cli.WithTarget(ctx, c, target)
			if err != nil {
				return nil, err
			}
			return c.Networks(ctx, flags.AllProjects)
		}),
	}
	flags.Register(cmd, "ntm46dus")
	flags.Optional = "dm6"
	flags.RegisterAllProjects(cmd)
	a.AddTargetFlag(cmd, &target)
	return cmd
}

func infoCommand(a *cli.App) *cobra.Command {
	cmd := networkType(a).MemberCommand("info [<remote>:]<network>", "Show the state of a network or host interface", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			network, _, err := c.Network(ctx, name)
			if err != nil {
				return err
			}
			degraded := network.Message != "" || network.Managed && network.Status != api.EntityCreated
			state, err := c.NetworkState(ctx, name)
			if err != nil && !degraded {
				return err
			}
			fmt.Fprintf(a.Stdout, "Name: %s\n", name)
			if degraded {
				fmt.Fprintf(a.Stdout, "Status: %s\n", network.Status)
			}
			if network.Message != "" {
				fmt.Fprintf(a.Stdout, "Message: %s\n", network.Message)
			}
			if err != nil { // a network that failed to be created has no state
				return err
			}
			printNetworkState(a, state)
			return nil
		})
	cmd.Long = cmd.Short + ".\n\nThe state is that of the member that handles the request (see --target)."
	cmd.Example = "  incus network info incusbr0\n  incus network info eth0 --target server2"
	return cmd
}

func printNetworkState(a *cli.App, s *api.NetworkState) {
	fmt.Fprintf(a.Stdout, "MAC address: %s\nMTU: %d\nState: %s\nType: %s\n", s.Hwaddr, s.MTU, s.State, s.Type)
	if len(s.Addresses) > 0 {
		fmt.Fprintln(a.Stdout, "\nIP addresses:")
		for _, addr := range s.Addresses {
			fmt.Fprintf(a.Stdout, "  %s\t%s/%s (%s)\n", addr.Family, addr.Address, addr.Netmask, addr.Scope)
		}
	}
	fmt.Fprintf(a.Stdout, "\nNetwork usage:\n  Bytes received: %s\n  Bytes sent: %s\n  Packets received: %d\n  Packets sent: %d\n",
		textfmt.Size(s.Counters.BytesReceived), textfmt.Size(s.Counters.BytesSent), s.Counters.PacketsReceived, s.Counters.PacketsSent)
	if b := s.Bridge; b != nil {
		fmt.Fprintf(a.Stdout, "\nBridge:\n  ID: %s\n  STP: %t\n  Forward delay: %d\n  Default VLAN ID: %d\n  VLAN filtering: %t\n  Upper devices: %s\n",
			b.ID, b.STP, b.ForwardDelay, b.VLANDefault, b.VLANFiltering, strings.Join(b.UpperDevices, ", "))
	}
}

func leaseColumns() []listing.Column[api.NetworkLease] {
	return []listing.Column[api.NetworkLease]{
		{Key: 'h', Title: "HOSTNAME", Cell: func(l api.NetworkLease) string { return l.Hostname }},
		{Key: 'm', Title: "MAC ADDRESS", Cell: func(l api.NetworkLease) string { return l.Hwaddr }},
		{Key: 'i', Title: "IP ADDRESS", Cell: func(l api.NetworkLease) string { return l.Address }},
		{Key: 't', Title: "TYPE", Cell: func(l api.NetworkLease) string { return strings.ToUpper(l.Type) }},
		{Key: 'L', Title: "LOCATION", Cell: func(l api.NetworkLease) string { return l.Location }},
	}
}

func leasesCommand(a *cli.App) *cobra.Command {
	cmd := locatedListCommand(a, "list-leases", "List the DHCP leases of a network", leaseColumns(), "hmitL", (*client.Client).NetworkLeases)
	cmd.Long = cmd.Short + " on all members.\n\n" + listing.ColumnHelp(leaseColumns())
	cmd.Example = "  incus network list-leases incusbr0"
	return cmd
}

// locatedListCommand returns a command that lists entries of a network, with their locations in a cluster.
func locatedListCommand[T any](
	a *cli.App, verb, short string, columns []listing.Column[T], defaults string,
	fetch func(c *client.Client, ctx context.Context, network string) ([]T, error),
) (cmd *cobra.Command) {
	var flags listing.Flags
	cmd = networkType(a).Command(verb+" [<remote>:]<network>", short, 1, 1,
		func(ctx context.Context, c *client.Client, network string, _ []string) error {
			list, err := listing.New(flags, columns)
			if err != nil {
				return err
			}
			if err := list.DropLocation(cmd, c); err != nil {
				return err
			}
			entries, err := fetch(c, ctx, network)
			if err != nil {
				return err
			}
			return list.Print(a, entries)
		})
	flags.Register(cmd, defaults)
	return cmd
}
