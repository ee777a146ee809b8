package admininit

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/preseed"
)

// A setup is the state of a server after its initialization.
type setup struct {
	// name is the member name, or "" for a standalone server.
	name     string
	members  int
	profile  *api.Profile
	pools    []api.StoragePool
	networks []api.Network
}

// printResult says what the server is, and what to do next. The initialization has succeeded, so a failure is only a warning.
func printResult(ctx context.Context, a *cli.App, c *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, err := readSetup(ctx, c)
	if err != nil {
		a.Warnf("this server is initialized, but its state cannot be shown: %v", err)
		return
	}
	s.print(a.Stdout)
}

func readSetup(ctx context.Context, c *client.Client) (s setup, err error) {
	cluster, _, err := c.Cluster(ctx)
	if err != nil {
		return s, err
	}
	if cluster.Enabled {
		names, err := cli.MemberNames(ctx, c, nil)
		if err != nil {
			return s, err
		}
		s.name, s.members = cluster.ServerName, len(names)
	}
	if s.profile, _, err = c.Profile(ctx, api.DefaultProfile); err != nil {
		return s, err
	}
	if s.pools, err = c.StoragePools(ctx); err != nil {
		return s, err
	}
	s.networks, err = c.Networks(ctx, false)
	return s, err
}

func (s setup) print(w io.Writer) {
	switch s.members {
	case 0:
		fmt.Fprintln(w, "\nThis server is initialized.")
	case 1:
		fmt.Fprintf(w, "\n%s is the first member of its cluster.\n", s.name)
	default:
		fmt.Fprintf(w, "\n%s is a member of the cluster, which has %d members.\n", s.name, s.members)
	}
	step := func(text string, commands ...string) {
		fmt.Fprintln(w, "\n"+text)
		for _, command := range commands {
			fmt.Fprintln(w, "    "+command)
		}
	}
	if s.members == 1 || s.members == 2 {
		step("Three members tolerate the loss of one. Issue a token for the next, and run incus admin init there:", "incus cluster add NAME")
	}
	if commands := s.storageCommands(); len(commands) > 0 {
		step("Containers have no root disk yet:", commands...)
	}
	if commands := s.networkCommands(); len(commands) > 0 {
		step("Containers have no network yet:", commands...)
	}
	step("Launch a container:", "incus launch images:debian/13 first")
}

// storageCommands returns the commands that give the default profile a root disk, if it has none.
func (s setup) storageCommands() []string {
	if preseed.HasRootDisk(s.profile) {
		return nil
	}
	const add = "incus profile device add default root disk path=/ pool="
	if len(s.pools) > 0 {
		return []string{add + s.pools[0].Name}
	}
	return []string{"incus storage create local dir", add + "local"}
}

// networkCommands returns the commands that give the default profile a NIC, if it has none.
func (s setup) networkCommands() []string {
	if preseed.HasNIC(s.profile) {
		return nil
	}
	if i := slices.IndexFunc(s.networks, func(n api.Network) bool { return n.Managed }); i >= 0 {
		return []string{preseed.AttachCommand(s.networks[i].Name)}
	}
	name := preseed.FreeBridgeName(s.networks)
	create := "incus network create " + name
	if s.members > 0 {
		create += " bridge.mode=overlay    # without that key, it does not connect containers on different members"
	}
	return []string{create, preseed.AttachCommand(name)}
}
