package network

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// changePorts replaces the ports of a forward, retrying on conflict.
func changePorts(ctx context.Context, r *forwardResource, c *client.Client, address string, change func([]api.NetworkForwardPort) ([]api.NetworkForwardPort, error)) error {
	return cli.RetryOnConflict(func() error {
		f, etag, err := r.Get(c, ctx, address)
		if err != nil {
			return err
		}
		if f.Ports, err = change(f.Ports); err != nil {
			return err
		}
		return r.Put(c, ctx, address, f.NetworkForwardPut, etag)
	})
}

func portAddCommand(r *forwardResource, network *string) *cobra.Command {
	var port api.NetworkForwardPort
	var create bool
	cmd := r.MemberCommand(r.Usage("add")+" <protocol> <listen-ports> <target> [<target-ports>]", "Add ports to a network forward", 4, 5,
		func(ctx context.Context, c *client.Client, address string, args []string) error {
			port.Protocol, port.ListenPort, port.TargetAddress = args[0], args[1], args[2]
			if len(args) > 3 {
				port.TargetPort = args[3]
			}
			add := func(ports []api.NetworkForwardPort) ([]api.NetworkForwardPort, error) {
				return append(ports, port), nil
			}
			err := changePorts(ctx, r, c, address, add)
			if !errors.Is(err, api.ForwardNotFound) {
				return err
			}
			if !create {
				return api.AsError(err).WithHint("add --create to create it, or see incus network forward list %s", *network)
			}
			post := api.NetworkForwardsPost{ListenAddress: address}
			post.Ports = []api.NetworkForwardPort{port}
			if err := c.CreateNetworkForward(ctx, *network, post); err != nil {
				return err
			}
			r.App.Infof("Network forward %s created", address)
			return nil
		})
	cmd.Aliases = []string{"create"}
	cmd.Long = cmd.Short + ".\n\nThe protocol is tcp or udp. Ports are lists such as 80,443,8000-8010. Give no target port to leave the port\n" +
		"unchanged, one, or as many as listen ports.\n\n" + targetHelp
	cmd.Example = r.Example("port add", "tcp 80,443 web --create") + "\n" + r.Example("port add", "tcp 2222 10.1.2.11 22")
	cmd.Flags().StringVar(&port.Description, "description", "", "Set the description of the ports to `TEXT`")
	cmd.Flags().BoolVar(&create, "create", false, "Create the forward if it does not exist")
	return cmd
}

func portRemoveCommand(r *forwardResource) *cobra.Command {
	var force bool
	cmd := r.MemberCommand(r.Usage("remove")+" [<protocol> [<listen-ports>]]", "Remove ports from a network forward", 1, 3,
		func(ctx context.Context, c *client.Client, address string, args []string) error {
			return changePorts(ctx, r, c, address, func(ports []api.NetworkForwardPort) ([]api.NetworkForwardPort, error) {
				before := len(ports)
				ports = slices.DeleteFunc(ports, func(p api.NetworkForwardPort) bool {
					return slices.Equal(args, []string{p.Protocol, p.ListenPort}[:len(args)])
				})
				switch removed := before - len(ports); {
				case removed == 0:
					return nil, api.Errorf(api.NotFound, "No matching port(s) found").WithHint("give the listen ports as incus network forward show lists them")
				case removed > 1 && !force:
					return nil, api.Errorf(api.BadRequest, "Multiple ports match. Use --force to remove them all").WithHint("or give the protocol and the listen ports")
				}
				return ports, nil
			})
		})
	cmd.Aliases = []string{"delete", "rm"}
	cmd.Example = r.Example("port remove", "tcp 80,443") + "\n" + r.Example("port remove", "udp --force")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Remove all matching ports")
	return cmd
}
