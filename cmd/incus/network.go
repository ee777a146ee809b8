package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

func (a *app) networks() *noun[api.Network, api.NetworkPut] {
	return &noun[api.Network, api.NetworkPut]{
		app: a, path: "network", words: "network", argument: "<network>", targets: true,
		example: "incusbr0", pair: "ipv4.address=10.1.2.1/24",
		sample:  "description: For the web servers\nconfig:\n  ipv4.address: 10.1.2.1/24\n  ipv4.nat: \"true\"\n",
		deleted: "Network %s deleted", renamed: "Network %s renamed to %s",
		get:    (*client.Client).Network,
		put:    updateNetwork,
		delete: (*client.Client).DeleteNetwork,
		rename: (*client.Client).RenameNetwork,
		part:   func(n *api.Network) *api.NetworkPut { return &n.NetworkPut },
		config: func(n *api.NetworkPut) *api.ConfigMap { return &n.Config },
		names: func(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
			return c.Names(ctx, "networks")
		},
	}
}

// updateNetwork says why an interface, which is in the list of networks, too, cannot be changed.
func updateNetwork(c *client.Client, ctx context.Context, name string, put api.NetworkPut, etag string) error {
	err := c.UpdateNetwork(ctx, name, put, etag)
	if errors.Is(err, api.NotFound) {
		if network, _, err := c.Network(ctx, name); err == nil && !network.Managed {
			return api.Errorf(api.BadRequest, "Only managed networks can be modified").WithHint("%s is an interface of the server; incus network list shows which are managed", name)
		}
	}
	return err
}

func (a *app) networkCommand() *cobra.Command {
	profiles, instances := a.profileDevices(), a.instanceDevices()
	cmds := append([]*cobra.Command{a.networkCreateCommand(), a.networkListCommand(), a.networkInfoCommand(), a.networkLeasesCommand(), a.networkAllocationsCommand(),
		a.networkAttachCommand(profiles), a.networkDetachCommand(profiles), a.networkAttachCommand(instances), a.networkDetachCommand(instances)},
		a.networks().common()...)
	return parent("network", "Manage networks", cmds...)
}

func (a *app) networkCreateCommand() *cobra.Command {
	var target, description, kind string
	cmd := &cobra.Command{
		Use: "create [<remote>:]<network> [<key>=<value>...]", Aliases: []string{"add"},
		Short: "Create a network",
		Long:  "Create a network." + fmt.Sprintf(twoSteps, "parent"),
		Example: "  incus network create incusbr0 ipv4.address=10.1.2.1/24\n\n" +
			"  incus network create uplink --type physical parent=eth1 --target server1\n" +
			"  incus network create uplink --type physical parent=eth0 --target server2\n" +
			"  incus network create uplink --type physical",
		Args:              argCount(1, -1),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.server(args[0])
			if err != nil {
				return err
			}
			put, err := a.networks().fresh(args[1:], description)
			if err != nil {
				return err
			}
			if c, err = aim(cmd.Context(), c, target); err != nil {
				return err
			}
			if err := c.CreateNetwork(cmd.Context(), api.NetworksPost{NetworkPut: put, Name: name, Type: kind}); err != nil {
				return err
			}
			a.sayMade("Network", name, target)
			return nil
		},
	}
	a.networks().describe(cmd, &description)
	cmd.Flags().StringVarP(&kind, "type", "t", "", "Make a network of this `TYPE`: bridge (if none is given), macvlan, physical or sriov")
	mustComplete(cmd, "type", cobra.FixedCompletions([]string{"bridge", "macvlan", "physical", "sriov"}, cobra.ShellCompDirectiveNoFileComp))
	a.targetFlag(cmd, &target)
	return cmd
}

func networkColumns() []column[api.Network] {
	return []column[api.Network]{
		{'e', "PROJECT", func(n api.Network) string { return n.Project }},
		{'n', "NAME", func(n api.Network) string { return n.Name }},
		{'t', "TYPE", func(n api.Network) string { return n.Type }},
		{'m', "MANAGED", func(n api.Network) string { return yesOrNo(n.Managed) }},
		{'4', "IPV4", func(n api.Network) string { return n.Config["ipv4.address"] }},
		{'6', "IPV6", func(n api.Network) string { return n.Config["ipv6.address"] }},
		{'d', "DESCRIPTION", func(n api.Network) string { return n.Description }},
		{'u', "USED BY", func(n api.Network) string { return strconv.Itoa(len(n.UsedBy)) }},
		{'s', "STATE", func(n api.Network) string { return strings.ToUpper(n.Status) }},
	}
}

func (a *app) networkListCommand() *cobra.Command {
	var flags listFlags
	var target string
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List the networks, and the interfaces of a member",
		Long: "List the networks, and the interfaces of the member that answers or that --target names.\n\n" +
			"The state is ERRORED if one of the members could not make the network; \"incus network show\" says why.\n\n" +
			filterHelp("type=bridge") + columnHelp(networkColumns()),
		Example: "  incus network list\n  incus network list type=bridge --all-projects\n  incus network list -c ns -f csv --target server2",
		RunE: listSome(a, &flags, networkColumns(), func(ctx context.Context, c *client.Client) ([]api.Network, error) {
			c, err := aim(ctx, c, target)
			if err != nil {
				return nil, err
			}
			return c.Networks(ctx, flags.allProjects)
		}),
	}
	flags.add(cmd, "ntm46dus")
	flags.addProjects(cmd)
	a.targetFlag(cmd, &target)
	return cmd
}

func (a *app) networkInfoCommand() *cobra.Command {
	cmd := a.networks().onMember("info [<remote>:]<network>", "Show what a network or interface is doing", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			network, _, err := c.Network(ctx, name)
			if err != nil {
				return err
			}
			trouble := network.Message != "" || network.Managed && network.Status != api.EntityCreated
			state, err := c.NetworkState(ctx, name)
			if err != nil && !trouble {
				return err
			}
			fmt.Fprintf(a.stdout, "Name: %s\n", name)
			if trouble {
				fmt.Fprintf(a.stdout, "Status: %s\n", network.Status)
			}
			if network.Message != "" {
				fmt.Fprintf(a.stdout, "Message: %s\n", network.Message)
			}
			if err != nil { // if the network could not be made, it has no state
				return err
			}
			a.printNetworkState(state)
			return nil
		})
	cmd.Long = cmd.Short + " on the member that answers, or on the one that --target names."
	cmd.Example = "  incus network info incusbr0\n  incus network info eth0 --target server2"
	return cmd
}

func (a *app) printNetworkState(s *api.NetworkState) {
	fmt.Fprintf(a.stdout, "MAC address: %s\nMTU: %d\nState: %s\nType: %s\n", s.Hwaddr, s.MTU, s.State, s.Type)
	if len(s.Addresses) > 0 {
		fmt.Fprintln(a.stdout, "\nIP addresses:")
		for _, addr := range s.Addresses {
			fmt.Fprintf(a.stdout, "  %s\t%s/%s (%s)\n", addr.Family, addr.Address, addr.Netmask, addr.Scope)
		}
	}
	fmt.Fprintf(a.stdout, "\nNetwork usage:\n  Bytes received: %s\n  Bytes sent: %s\n  Packets received: %d\n  Packets sent: %d\n",
		formatSize(uint64(max(s.Counters.BytesReceived, 0))), formatSize(uint64(max(s.Counters.BytesSent, 0))), s.Counters.PacketsReceived, s.Counters.PacketsSent)
	if b := s.Bridge; b != nil {
		fmt.Fprintf(a.stdout, "\nBridge:\n  ID: %s\n  STP: %t\n  Forward delay: %d\n  Default VLAN ID: %d\n  VLAN filtering: %t\n  Upper devices: %s\n",
			b.ID, b.STP, b.ForwardDelay, b.VLANDefault, b.VLANFiltering, strings.Join(b.UpperDevices, ", "))
	}
}

func leaseColumns() []column[api.NetworkLease] {
	return []column[api.NetworkLease]{
		{'h', "HOSTNAME", func(l api.NetworkLease) string { return l.Hostname }},
		{'m', "MAC ADDRESS", func(l api.NetworkLease) string { return l.Hwaddr }},
		{'i', "IP ADDRESS", func(l api.NetworkLease) string { return l.Address }},
		{'t', "TYPE", func(l api.NetworkLease) string { return strings.ToUpper(l.Type) }},
		{'L', "LOCATION", func(l api.NetworkLease) string { return l.Location }},
	}
}

func (a *app) networkLeasesCommand() *cobra.Command {
	var flags listFlags
	var cmd *cobra.Command
	cmd = a.networks().command("list-leases [<remote>:]<network>", "List the addresses that a network has given", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			list, err := newListing(flags, leaseColumns())
			if err != nil {
				return err
			}
			if err := list.dropLocation(cmd, c); err != nil {
				return err
			}
			leases, err := c.NetworkLeases(ctx, name)
			if err != nil {
				return err
			}
			return list.print(a, leases)
		})
	flags.add(cmd, "hmitL")
	cmd.Long = cmd.Short + ", on all members.\n\n" + columnHelp(leaseColumns())
	cmd.Example = "  incus network list-leases incusbr0"
	return cmd
}
