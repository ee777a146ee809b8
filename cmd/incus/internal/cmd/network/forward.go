package network

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
)

// forwardResource is the resource type of forwards, whose names are their listen addresses.
type forwardResource = resource.Type[api.NetworkForward, api.NetworkForwardPut]

// targetHelp explains the targets of a forward.
const targetHelp = "A target is an IP address, or the name of an instance, which is replaced with its address on the network."

// forwardType returns the resource type for the forwards of a network. *network is set when a command runs.
func forwardType(a *cli.App, network *string) *forwardResource {
	return &forwardResource{
		App: a, Path: "network forward", Noun: "network forward", Argument: "<network> <listen-address>", Located: true,
		ExampleName: "incusbr0 192.0.2.50", ExamplePair: "target_address=web",
		ExampleYAML: "description: Web server\nconfig:\n  target_address: 10.1.2.10\nports:\n- protocol: tcp\n  listen_port: 80,8000-8010\n" +
			"  target_address: 10.1.2.11\n  target_port: \"80\"\n",
		DeletedFormat: "Network forward %s deleted",
		Get: func(c *client.Client, ctx context.Context, address string) (*api.NetworkForward, string, error) {
			return c.NetworkForward(ctx, *network, address)
		},
		Put: func(c *client.Client, ctx context.Context, address string, put api.NetworkForwardPut, etag string) error {
			return c.UpdateNetworkForward(ctx, *network, address, put, etag)
		},
		Delete: func(c *client.Client, ctx context.Context, address string) error {
			return c.DeleteNetworkForward(ctx, *network, address)
		},
		Writable: func(f *api.NetworkForward) *api.NetworkForwardPut { return &f.NetworkForwardPut },
		Config:   func(f *api.NetworkForwardPut) *api.ConfigMap { return &f.Config },
		Names: func(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
			return c.Names(ctx, "networks", *network, "forwards")
		},
	}
}

// forwardCommand returns "incus network forward".
func forwardCommand(a *cli.App) *cobra.Command {
	network := new(string) // only one command runs
	r := forwardType(a, network)
	cmds := []*cobra.Command{forwardCreateCommand(a), forwardListCommand(a), cli.NewGroup("port", "Manage the ports of a network forward",
		withNetworkArg(a, network, portAddCommand(r, network)), withNetworkArg(a, network, portRemoveCommand(r)))}
	for _, command := range []func(*forwardResource) *cobra.Command{
		(*forwardResource).ShowCommand, (*forwardResource).GetCommand, (*forwardResource).SetCommand, (*forwardResource).UnsetCommand,
		(*forwardResource).EditCommand, forwardDeleteCommand,
	} {
		cmds = append(cmds, withNetworkArg(a, network, command(r)))
	}
	return cli.NewGroup("forward", "Manage network forwards", cmds...)
}

// withNetworkArg adapts a generic resource command to take the network before the listen address, and to store it in *network.
func withNetworkArg(a *cli.App, network *string, cmd *cobra.Command) *cobra.Command {
	check, run, complete := cmd.Args, cmd.RunE, cmd.ValidArgsFunction
	// shift removes the network from args. The address always gets a remote prefix, since it may contain colons.
	shift := func(args []string) (rest []string, err error) {
		remote, name, err := a.ParseRemote(args[0])
		*network = name
		if len(args) > 1 {
			rest = append([]string{remote + ":" + args[1]}, args[2:]...)
		}
		return rest, err
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error { return check(cmd, args[min(1, len(args)):]) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rest, err := shift(args)
		if err != nil {
			return err
		}
		return run(cmd, rest)
	}
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) < 2 {
			return a.CompleteArgs(networkType(a).Names, listenAddresses)(cmd, args, toComplete)
		}
		rest, _ := shift(args) // the shell cannot display errors
		return complete(cmd, rest, toComplete)
	}
	return cmd
}

func listenAddresses(ctx context.Context, c *client.Client, args []string) ([]string, error) {
	return c.Names(ctx, "networks", args[0], "forwards")
}

func forwardDeleteCommand(r *forwardResource) *cobra.Command {
	cmd := r.DeleteCommand()
	cmd.Use, cmd.Short, cmd.Args = r.Usage("delete"), "Delete a network forward", cli.ArgsRange(1, 1)
	return cmd
}

func forwardCreateCommand(a *cli.App) *cobra.Command {
	var description string
	r := forwardType(a, nil)
	cmd := networkType(a).MemberCommand(r.Usage("create")+" [<key>=<value>...]", "Create a network forward", 2, -1,
		func(ctx context.Context, c *client.Client, network string, args []string) error {
			put, err := r.ReadNew(args[1:], description)
			if err != nil {
				return err
			}
			err = c.CreateNetworkForward(ctx, network, api.NetworkForwardsPost{NetworkForwardPut: put, ListenAddress: args[0]})
			return a.ReportSuccess(err, "Network forward %s created", args[0])
		})
	cmd.Aliases = []string{"add"}
	cmd.Long = cmd.Short + ".\n\n" +
		"On an overlay the forward is cluster-wide, and the member that runs its target announces the listen address.\n" +
		"On other bridges, or with --target, it belongs to one member, which must already receive the traffic for the address.\n\n" +
		targetHelp + "\n\n" +
		"If stdin is not a terminal, the description, configuration and ports are read from it as YAML."
	cmd.Example = r.Example("create", "") + "\n" + r.Example("create", r.ExamplePair)
	r.AddDescriptionFlag(cmd, &description)
	return cmd
}

func forwardColumns() []listing.Column[api.NetworkForward] {
	return []listing.Column[api.NetworkForward]{
		{Key: 'l', Title: "LISTEN ADDRESS", Cell: func(f api.NetworkForward) string { return f.ListenAddress }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(f api.NetworkForward) string { return f.Description }},
		{Key: 'D', Title: "DEFAULT TARGET ADDRESS", Cell: func(f api.NetworkForward) string { return f.Config[api.ForwardTargetKey] }},
		{Key: 'p', Title: "PORTS", Cell: func(f api.NetworkForward) string { return strconv.Itoa(len(f.Ports)) }},
		{Key: 'L', Title: "LOCATION", Cell: func(f api.NetworkForward) string { return f.Location }},
		{Key: 'a', Title: "ANNOUNCED BY", Cell: func(f api.NetworkForward) string { return f.AnnouncedBy }},
	}
}

func forwardListCommand(a *cli.App) *cobra.Command {
	fetch := func(c *client.Client, ctx context.Context, network string) ([]api.NetworkForward, error) {
		all, err := c.NetworkForwards(ctx, network)
		for _, f := range all {
			if len(f.DeadTargets) > 0 {
				a.Warnf("%s leads to %s, which no instance has any more", f.ListenAddress, strings.Join(f.DeadTargets, ", "))
			}
		}
		return all, err
	}
	cmd := locatedListCommand(a, "list", "List the forwards of a network", forwardColumns(), "ldDpL", fetch)
	cmd.Aliases = []string{"ls"}
	cmd.Long = cmd.Short + " on all members. Cluster-wide forwards have no location.\n\n" + listing.ColumnHelp(forwardColumns())
	cmd.Example = "  incus network forward list incusbr0\n  incus network forward list incusbr0 -c lDa"
	return cmd
}
