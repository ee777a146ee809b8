package network

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
)

func attachCommand(a *cli.App, o *device.Owner) *cobra.Command {
	cmd := networkType(a).Command(o.Verb("attach")+" [<remote>:]<network> <"+o.Noun+"> [<device>] [<interface>]", "Attach a network to "+o.WithArticle, 2, 4,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			network, _, err := c.Network(ctx, name)
			if err != nil {
				return err
			}
			device, nic := name, device.NIC(network)
			if len(args) > 1 {
				device = args[1]
			}
			if len(args) > 2 {
				nic["name"] = args[2]
			}
			return o.Attach(ctx, c, args[0], device, nic)
		})
	cmd.Long = cmd.Short + ".\n\nThe device is named <device>, or after the network by default.\n" +
		"<interface> is the name of the interface inside the instance."
	cmd.Example = "  incus network " + o.Verb("attach") + " incusbr0 " + o.ExampleName + " eth0 eth0"
	cmd.ValidArgsFunction = a.CompleteArgs(networkType(a).Names, o.Names)
	return cmd
}

func detachCommand(a *cli.App, o *device.Owner) *cobra.Command {
	cmd := networkType(a).Command(o.Verb("detach")+" [<remote>:]<network> <"+o.Noun+"> [<device>]", "Detach a network from "+o.WithArticle, 2, 3,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			on := func(d api.ConfigMap) bool { return d["type"] == "nic" && (d["network"] == name || d["parent"] == name) }
			return o.Detach(ctx, c, args[0], `network "`+name+`"`, on, args[1:])
		})
	example := "  incus network " + o.Verb("detach") + " incusbr0 " + o.ExampleName
	cmd.Example = example + "\n" + example + " eth0"
	cmd.ValidArgsFunction = a.CompleteArgs(networkType(a).Names, o.Names)
	return cmd
}
