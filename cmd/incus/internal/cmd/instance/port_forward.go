package instance

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/duplex"
)

func portForwardCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "port-forward [<remote>:]<instance> [<address>:]<port> [<listen-address>:]<listen-port>",
		Short: "Forward a local TCP port to an instance",
		Long: "Forward a local TCP port through the API to a running instance, until interrupted.\n\n" +
			"Both addresses default to 127.0.0.1. The listen port 0 selects a free one. The listener asks for no login.",
		Example:           "  incus port-forward db1 5432 15432\n  incus port-forward web1 [::1]:80 0.0.0.0:8080",
		Args:              cli.ArgsRange(3, 3),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, args []string) error {
			target, err := netip.ParseAddrPort(withLoopback(args[0]))
			if err != nil || target.Port() == 0 {
				return api.Errorf(api.BadRequest, "Invalid port %q", args[0]).
					WithHint("use a port from 1 to 65535, optionally after an IP address: 80, 10.0.0.5:80 or [::1]:80")
			}
			if _, _, err := c.Instance(ctx, name); err != nil {
				return err
			}
			listener, err := net.Listen("tcp", withLoopback(args[1]))
			if err != nil {
				return api.Errorf(api.BadRequest, "Cannot listen on %q: %v", args[1], err).WithHint("choose another port, or 0 for a free one")
			}
			if !listener.Addr().(*net.TCPAddr).IP.IsLoopback() {
				a.Warnf("everybody who can connect to %s reaches %s in %s", listener.Addr(), target, name)
			}
			a.Infof("Forwarding %s to %s port %d on %s", listener.Addr(), target.Addr(), target.Port(), name)
			return forwardPort(ctx, a, c, listener, name, api.InstancePortForwardPost{Address: target.Addr().String(), Port: int(target.Port())})
		}),
	}
}

// withLoopback completes [ADDRESS:]PORT.
func withLoopback(arg string) string {
	if strings.Contains(arg, ":") {
		return arg
	}
	return "127.0.0.1:" + arg
}

// forwardPort serves a listener until ctx ends. A connection that fails is only reported, since the instance may be restarting or moving.
func forwardPort(ctx context.Context, a *cli.App, c *client.Client, listener net.Listener, name string, to api.InstancePortForwardPost) error {
	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })
	var output sync.Mutex
	for {
		local, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		connections.Go(func() {
			defer local.Close()
			defer context.AfterFunc(ctx, func() { local.Close() })()
			remote, err := c.DialInstance(ctx, name, to)
			if err == nil {
				duplex.Relay(local, remote)
			} else if ctx.Err() == nil {
				output.Lock()
				defer output.Unlock()
				refusal := api.AsError(err)
				a.Warnf("%s; %s", refusal.Message, refusal.NextStep())
			}
		})
	}
}
