// Package clusterform implements "incus cluster form", which forms a cluster of several servers in one session.
//
// The initiator opens the session, bootstraps the cluster and issues join tokens. Each joiner discovers the session,
// proves that it knows the passphrase, and joins with its token. Package session implements the protocol.
package clusterform

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/preseed"
	"incusd/internal/shared/hostaddr"
)

// formFlags are the flags of "incus cluster form".
type formFlags struct {
	address, name, initiator string
	expect                   []string
	preseed                  string // empty: not given; "-": stdin
	timeout                  time.Duration
	mesh                     bool
}

// A participant is this server in a session, as initiator or joiner.
type participant struct {
	app    *cli.App
	client *client.Client
	// server and cluster are the current state of this server.
	server  *api.Server
	cluster *api.Cluster
	// name and address identify this server in the cluster. The address includes a port.
	name, address string
	passphrase    string
	// timeout bounds the wait for other servers.
	timeout time.Duration
	// unattended disables prompts. It is set with --preseed.
	unattended bool
	// system is the entry of a joiner in that file.
	system formSystem
	// asksForPlan says that the user confirms how this server joins with its instances.
	asksForPlan bool
}

// NewCommand returns "incus cluster form".
func NewCommand(a *cli.App) *cobra.Command {
	f := formFlags{timeout: time.Hour}
	cmd := &cobra.Command{
		Use:   "form [<passphrase>]",
		Short: "Form or extend a cluster with several servers at once",
		Long: "Form or extend a cluster with several servers at once.\n\n" +
			"Without a passphrase, this server opens a session and prints the command to run on the other\n" +
			"servers. They discover the session by multicast and authenticate with the passphrase. You select the\n" +
			"servers to admit and answer the storage and network questions once for all of them.\n\n" +
			"With --mesh, the first server sets cluster.mesh=true after the others have joined. That lets servers\n" +
			"behind NAT join later. An overlay enables the mesh without the flag.\n\n" +
			"With --preseed, the command is non-interactive: pass the same file to every server.",
		Example: "  incus cluster form\n  incus cluster form \"maple orbit violin cactus\"\n  incus cluster form --preseed < cluster.yaml\n  incus cluster form --expect server2,server3 --quiet",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("preseed") {
				f.preseed = ""
			} else if f.preseed == "-" && len(args) == 1 {
				f.preseed, args = args[0], nil
			}
			if err := f.validate(args); err != nil {
				return err
			}
			return run(cmd.Context(), a, f, strings.Join(args, " "))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.preseed, "preseed", "", "Read the setup of all servers from the YAML in `FILE` (default or -: stdin)")
	flags.Lookup("preseed").NoOptDefVal = "-"
	flags.StringSliceVar(&f.expect, "expect", nil, "Admit exactly the servers in `NAMES`, without prompting")
	flags.StringVar(&f.address, "address", "", "Advertise `ADDRESS` to the other servers, if this one has several")
	flags.StringVar(&f.name, "name", "", "Member `NAME` of this server (default: its host name)")
	flags.StringVar(&f.initiator, "initiator-address", "", "`ADDRESS` of the initiator, for networks without multicast")
	flags.BoolVar(&f.mesh, "mesh", false, "Connect the members by an encrypted mesh")
	flags.DurationVar(&f.timeout, "timeout", f.timeout, "How long to wait for the other servers")
	return cmd
}

// validate rejects incompatible flags and arguments before anything is read or changed.
func (f *formFlags) validate(args []string) error {
	invalid := func(text string) error {
		return api.Errorf(api.BadRequest, "%s", text).WithHint("see incus cluster form --help")
	}
	switch {
	case f.preseed != "" && (len(args) > 0 || len(f.expect) > 0):
		return invalid("--preseed defines the servers and the passphrase: omit the other arguments")
	case len(args) > 0 && len(f.expect) > 0:
		return invalid("--expect is for the first server, a passphrase for the others")
	case len(args) == 0 && f.initiator != "" && f.preseed == "":
		return invalid("--initiator-address is for the other servers, together with the passphrase")
	case len(args) > 0 && f.mesh:
		return invalid("--mesh is for the first server, a passphrase for the others")
	case f.timeout <= 0:
		return invalid("--timeout must be positive, for example 10m")
	}
	if f.address != "" {
		if err := cli.ValidateAddress(f.address); err != nil {
			return api.Errorf(api.AddressInvalid, "--address %q: %v", f.address, err)
		}
	}
	for i, name := range f.expect {
		if slices.ContainsFunc(f.expect[:i], func(earlier string) bool { return strings.EqualFold(earlier, name) }) {
			return invalid("--expect lists " + name + " more than once; names must differ in more than case")
		}
	}
	for _, name := range append(slices.Clone(f.expect), f.name) {
		if name == "" {
			continue
		}
		if err := api.ValidateMemberName(name); err != nil {
			return err
		}
	}
	return nil
}

// run runs the command as initiator or joiner.
func run(ctx context.Context, a *cli.App, f formFlags, passphrase string) error {
	c := a.ConnectLocal().WithProject("")
	if err := waitForPreviousAttempt(ctx, a, c); err != nil {
		return err
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return err
	}
	cluster, _, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	s := &participant{app: a, client: c, server: server, cluster: cluster, name: f.name, passphrase: passphrase, timeout: f.timeout}
	if s.name == "" || cluster.Enabled {
		s.name = server.Environment.ServerName
	}
	if f.preseed != "" {
		return s.runPreseed(ctx, f)
	}
	if passphrase != "" {
		return s.join(ctx, f.search(passphrase), f.address, "")
	}
	if s.address, err = s.chooseAddress(f.address, nil); err != nil {
		return err
	}
	host := &initiator{participant: s, expect: f.expect, mesh: f.mesh}
	if len(f.expect) > 0 && !cluster.Enabled {
		if host.plan, err = preseed.Auto(ctx, a, c, &preseed.AutoOptions{}); err != nil {
			return err
		}
	}
	return host.run(ctx)
}

// waitForPreviousAttempt waits for a pending bootstrap or join, which the daemon continues after its command exits. The
// caller learns the outcome from the server's state.
func waitForPreviousAttempt(ctx context.Context, a *cli.App, c *client.Client) error {
	all, err := c.Operations(ctx, false)
	if err != nil {
		return err
	}
	for _, op := range all {
		_, forms := op.Metadata["bootstrap_progress"]
		_, joins := op.Metadata["join_progress"]
		if (forms || joins) && !op.StatusCode.IsFinal() {
			if _, err := a.WaitBounded(ctx, c, &op, "Waiting for an earlier attempt"); err != nil && ctx.Err() != nil {
				return err
			}
		}
	}
	return nil
}

// chooseAddress returns this server's cluster address. In order of preference: its member address, the given one, the
// configured one, or a host address in subnet, which may be nil.
func (s *participant) chooseAddress(given string, subnet *net.IPNet) (string, error) {
	if s.cluster.Enabled {
		return s.memberAddress()
	}
	if given != "" {
		return client.CanonicalAddress(given), nil
	}
	for _, key := range []string{"cluster.https_address", "core.https_address"} {
		if configured := s.server.Config[key]; configured != "" && cli.ValidateAddress(configured) == nil {
			return client.CanonicalAddress(configured), nil
		}
	}
	all := usableAddresses(subnet)
	switch {
	case len(all) == 0 && subnet != nil:
		return "", api.Errorf(api.NoAddress, "This server has no address in %s", subnet).WithHint("correct lookup_subnet, or specify this server's address in systems")
	case len(all) == 0:
		return "", api.Errorf(api.NoAddress, "This server has no address that other servers can reach").WithHint("configure an address, or select one with --address")
	case len(all) > 1:
		s.app.Noticef("This server has several addresses: %s. Advertising %s, which routes to other networks; use --address to select another.",
			strings.Join(all, ", "), all[0])
	}
	return client.CanonicalAddress(all[0]), nil
}

// memberAddress returns the configured address of this member.
func (s *participant) memberAddress() (string, error) {
	for _, key := range []string{"cluster.https_address", "core.https_address"} {
		if address := s.server.Config[key]; address != "" {
			return client.CanonicalAddress(address), nil
		}
	}
	return "", cli.Errorf(api.NoAddress, "This member does not know its address")
}

// usableAddresses returns the addresses that this host offers to others, limited to subnet if it is not nil. The address of
// the default route comes first.
func usableAddresses(subnet *net.IPNet) []string {
	var within netip.Prefix
	if subnet != nil {
		within, _ = netip.ParsePrefix(subnet.String()) // net.ParseCIDR has accepted it
	}
	out := cli.NamesOf(hostaddr.Read().Preferred(within), netip.Addr.String)
	outward := lastingAddress(defaultRouteAddress())
	slices.SortStableFunc(out, func(a, b string) int {
		switch {
		case a == outward && b != outward:
			return -1
		case b == outward && a != outward:
			return 1
		}
		return 0
	})
	return out
}

// defaultRouteAddress returns the source address of the default route, or "". It sends no packets: connecting a UDP
// socket only performs a route lookup.
func defaultRouteAddress() string {
	for _, documentation := range []string{"192.0.2.1:9", "[2001:db8::1]:9"} {
		conn, err := net.Dial("udp", documentation)
		if err != nil {
			continue
		}
		defer conn.Close()
		return conn.LocalAddr().(*net.UDPAddr).IP.String()
	}
	return ""
}

// lastingAddress replaces the source address of a connection if it is one that the kernel will remove.
func lastingAddress(source string) string {
	ip, err := netip.ParseAddr(source)
	if err != nil {
		return source
	}
	return hostaddr.Read().Replace(ip).String()
}
