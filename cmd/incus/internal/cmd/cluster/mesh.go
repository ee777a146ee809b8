package cluster

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

func meshCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:   "mesh [<remote>:]",
		Short: "Show the encrypted links between the members",
		Long: "Show the encrypted links between the members.\n\n" +
			"Each pair of members has one row. ENDPOINT is the UDP address to which FROM sends its packets for TO,\n" +
			"and REVERSE ENDPOINT that of the other direction. A link is down if the probes of either member fail,\n" +
			"and unknown if neither member answers. \"incus cluster doctor\" has the remedies.\n\n" + listing.ColumnHelp(meshColumns()),
		Example: "  incus config set cluster.mesh=true\n  incus cluster mesh\n  incus cluster mesh -f yaml",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := listing.New(flags, meshColumns())
			if err != nil {
				return err
			}
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			if err := clusterops.RequireClustered(cmd.Context(), c); err != nil {
				return err
			}
			mesh, err := c.ClusterMesh(cmd.Context())
			if err != nil {
				return err
			}
			return printMesh(a, list, mesh)
		},
	}
	flags.Register(cmd, "ftser")
	return cmd
}

// printMesh prints the links, and then on stderr the members that need attention. JSON and YAML have all of that as fields.
func printMesh(a *cli.App, list *listing.Listing[meshPair], mesh *api.ClusterMesh) error {
	if list.Format.Kind == table.JSON || list.Format.Kind == table.YAML {
		return list.PrintAs(a, nil, mesh)
	}
	if !mesh.Enabled {
		a.Noticef("This cluster has no mesh. A mesh encrypts the overlays, and lets servers behind\n" +
			"NAT join. To enable it: incus config set cluster.mesh=true")
		return nil
	}
	if err := list.Print(a, meshPairs(mesh.Members)); err != nil {
		return err
	}
	if slices.ContainsFunc(meshPairs(mesh.Members), func(p meshPair) bool { return p.state() == "DEGRADED" }) {
		a.Warnf("a degraded link drops large packets; incus cluster doctor names the remedy")
	}
	for _, m := range mesh.Members {
		if m.Silent {
			a.Warnf("%s does not answer", m.Name)
		}
		if m.Problem != "" {
			a.Warnf("%s: %s", m.Name, table.Printable(m.Problem))
		}
		if m.Rotation != "" {
			a.Noticef("The key rotation of %s is pending: %s", m.Name, table.Printable(m.Rotation))
		}
	}
	return nil
}

// A meshPair is the link between two members.
type meshPair struct {
	from, to string
	// forward and reverse are the observations of from and of to. Each is zero if that member has reported none.
	forward, reverse api.MeshLink
}

// meshPairs returns each pair of members once. If only one of the two has reported the link, that member is from.
func meshPairs(members []api.MeshMember) []meshPair {
	links := map[[2]string]api.MeshLink{}
	for _, m := range members {
		for _, link := range m.Links {
			links[[2]string{m.Name, link.To}] = link
		}
	}
	var pairs []meshPair
	for i, first := range members {
		for _, second := range members[i+1:] {
			p := meshPair{first.Name, second.Name, links[[2]string{first.Name, second.Name}], links[[2]string{second.Name, first.Name}]}
			if p.forward.To == "" && p.reverse.To != "" {
				p = meshPair{from: p.to, to: p.from, forward: p.reverse}
			}
			pairs = append(pairs, p)
		}
	}
	return pairs
}

func (p meshPair) isUp() bool { return p.forward.Up && cmp.Or(p.reverse, p.forward).Up }

func (p meshPair) state() string {
	switch {
	case p.forward.To == "":
		return "UNKNOWN"
	case p.isUp() && (p.forward.DropsLarge || p.reverse.DropsLarge):
		return "DEGRADED"
	case p.isUp():
		return "UP"
	}
	return "DOWN"
}

func (p meshPair) roundTrip() string {
	if !p.isUp() {
		return ""
	}
	return fmt.Sprintf("%.1f ms", p.forward.RoundTripMS)
}

func meshColumns() []listing.Column[meshPair] {
	return []listing.Column[meshPair]{
		{Key: 'f', Title: "FROM", Cell: func(p meshPair) string { return p.from }},
		{Key: 't', Title: "TO", Cell: func(p meshPair) string { return p.to }},
		{Key: 's', Title: "STATE", Cell: meshPair.state},
		{Key: 'e', Title: "ENDPOINT", Cell: func(p meshPair) string { return p.forward.Endpoint }},
		{Key: 'E', Title: "REVERSE ENDPOINT", Cell: func(p meshPair) string { return p.reverse.Endpoint }},
		{Key: 'r', Title: "ROUND TRIP", Cell: meshPair.roundTrip},
	}
}
