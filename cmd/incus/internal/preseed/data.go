package preseed

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

// announceLosses names the records that a join with discard_missing may delete. It leaves refusals to the daemon.
func (p *Preseed) announceLosses(ctx context.Context, a *cli.App, c *client.Client, put *api.ClusterPut) error {
	if p.Confirmed || !put.DiscardMissing {
		return nil
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return err
	}
	certificate, err := cli.ParseCertificate(put.ClusterCertificate)
	if err != nil {
		return err
	}
	address := put.ClusterAddress
	if p.joinsMesh() && p.Cluster.ClusterCertificate != "" { // the preseed names a member, which may answer only in the mesh
		if found, _, err := p.FindMember(ctx, a, c); err == nil {
			address = found
		}
	}
	report, err := a.Preflight(ctx, address, certificate, api.JoinRequest{
		Token: put.ClusterToken, Password: api.Secret(put.ClusterPassword), Name: put.ServerName, Certificate: server.Environment.Certificate,
	})
	if err == nil {
		PrintDiscarded(a, report)
	}
	return nil
}

// PrintDiscarded names the records that a join with discard_missing may delete.
func PrintDiscarded(a *cli.App, report *api.JoinReport) {
	for _, e := range report.Entities {
		if len(e.Contents) > 0 {
			fmt.Fprintf(a.Stderr, "If this server lacks storage pool %q, the join deletes the records of: %s\n", e.Name, strings.Join(e.Contents, ", "))
		}
	}
}

// Returns reports whether a server with the resources local keeps its data when it joins the cluster of report.
func Returns(server *api.Server, local *api.MemberData, report *api.JoinReport) bool {
	return report.Replacement && (server.Environment.ServerClustered || slices.ContainsFunc(report.Entities, func(e api.JoinEntity) bool { return Has(local, e) }))
}

// Has reports whether a cluster's pool or network is among the resources local.
func Has(local *api.MemberData, e api.JoinEntity) bool {
	return slices.ContainsFunc(slices.Concat(local.Pools, local.Networks), func(d api.DataItem) bool { return d.ID == e.ID })
}

// awaitJoin waits for a join, and names the data on the server that the cluster has no records of. The daemon limits each
// step, among them the shutdown of containers, which together may exceed cli.OperationTimeout. Wait fails if the daemon stops answering.
func awaitJoin(ctx context.Context, a *cli.App, c *client.Client, op *api.Operation) error {
	if _, err := a.Wait(ctx, c, op, "Joining cluster"); err != nil {
		return err
	}
	clusterops.ReportUnknown(ctx, a, c)
	return nil
}
