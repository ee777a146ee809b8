package preseed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
)

// ProposeOverlay adds the network of a new cluster to p, and returns its NIC for the default profile. It returns nil if that
// profile has a NIC or instances, which would be connected unasked, and for a cluster on loopback addresses, whose daemons share a
// host that they must leave unchanged.
func (p *Preseed) ProposeOverlay(ctx context.Context, a *cli.App, c *client.Client) (api.ConfigMap, error) {
	profile, _, err := c.Profile(ctx, api.DefaultProfile)
	if err != nil || HasNIC(profile) || profile.Devices["eth0"] != nil {
		return nil, err
	}
	networks, err := c.Networks(ctx, false)
	if err != nil {
		return nil, err
	}
	name := FreeBridgeName(networks)
	if IsLoopback(p.Config["cluster.https_address"]) {
		a.Noticef("A cluster on a loopback address gets no network. To add one: incus network create %s && %s",
			name, AttachCommand(name))
		return nil, nil
	}
	overlay := api.NetworksPost{Name: name, Type: "bridge", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"bridge.mode": "overlay"}}}
	if len(profile.UsedBy) > 0 {
		a.Noticef("The default profile gets no network, because that would change its instances. To add one: %s && %s",
			createCommand(Network{NetworksPost: overlay}), AttachCommand(name))
		return nil, nil
	}
	p.Networks = append(p.Networks, Network{NetworksPost: overlay, Optional: true})
	return device.FirstNIC(&api.Network{Name: name, Managed: true}), nil
}

// IsLoopback reports whether no other host can reach a host:port. A host's own name does not count, even if it resolves to a loopback
// address there, as on Debian.
func IsLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return net.ParseIP(host).IsLoopback() || strings.HasSuffix("."+strings.TrimSuffix(strings.ToLower(host), "."), ".localhost")
}

// AttachCommand returns the command that gives the default profile a NIC on a network.
func AttachCommand(network string) string {
	return "incus network attach-profile " + network + " default eth0"
}

// withoutOptional returns p without its optional network and the NIC on that, and the network; nil if there is none. Only a dialogue
// proposes such a network, and its only profile is the default one.
func (p *Preseed) withoutOptional() (*Preseed, *Network) {
	at := slices.IndexFunc(p.Networks, func(n Network) bool { return n.Optional })
	if at < 0 {
		return p, nil
	}
	rest := *p
	rest.Networks, rest.Profiles = slices.Delete(slices.Clone(p.Networks), at, at+1), nil
	rest.AddDevices(p.Profiles[0].Devices["root"]["pool"], nil)
	return &rest, &p.Networks[at]
}

// tryNetwork creates an optional network in the new cluster, and applies the profile that uses it. If that fails, it prints the cause
// and the commands that complete the job, and returns false.
func tryNetwork(ctx context.Context, a *cli.App, c *client.Client, n Network, profile Profile) bool {
	commands := []string{createCommand(n), AttachCommand(n.Name)}
	err := c.CreateNetwork(ctx, n.NetworksPost)
	if err == nil {
		commands = commands[1:]
		err = (&applier{client: c}).applyProfile(ctx, profile)
	}
	if err == nil {
		return true
	}
	cause := err.Error()
	// The obstacles to the mesh have their remedies in the message. The hint of their list is to repeat the command.
	if hint := api.AsError(err).Hint; hint != "" && !errors.Is(err, api.ConfigInvalid) && !errors.Is(err, api.EntityFailed) {
		cause += " (" + hint + ")"
	}
	a.Warnf("the cluster is formed, but its containers have no network: %s\nFix that, and then run: %s",
		cause, strings.Join(commands, " && "))
	return false
}

func createCommand(n Network) string {
	command := "incus network create " + n.Name
	for _, key := range slices.Sorted(maps.Keys(n.Config)) {
		command += fmt.Sprintf(" %s=%s", key, n.Config[key])
	}
	return command
}
