// Package clusterops holds the operations on a cluster and its members that several command groups need.
package clusterops

import (
	"context"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

// findingAddressWrong is the doctor's code for a member that other servers cannot reach.
const findingAddressWrong = "address_wrong"

// WarnAddresses warns about members that other servers cannot reach. A joining server would find no member at such an
// address, and its error message could not say why. Checks that take longer are left to incus cluster doctor.
func WarnAddresses(ctx context.Context, a *cli.App, c *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	diagnosis, err := c.Diagnosis(ctx)
	if err != nil {
		return
	}
	for _, f := range diagnosis.Findings {
		if f.Code == findingAddressWrong {
			a.Warnf("%s; %s", f.Cause, f.NextStep)
		}
	}
}

// RequireClustered fails unless the server is a member of a cluster.
func RequireClustered(ctx context.Context, c *client.Client) error {
	cluster, _, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	if !cluster.Enabled {
		return cli.Errorf(api.NotClustered, "Server isn't part of a cluster")
	}
	return nil
}

// ConnectMember splits "[remote:]member" and connects to the remote. It fails if that server is not clustered. It returns
// the member's name.
func ConnectMember(ctx context.Context, a *cli.App, arg string) (*client.Client, string, error) {
	c, name, err := a.Connect(arg)
	if err != nil {
		return nil, "", err
	}
	return c, name, RequireClustered(ctx, c)
}

func MemberColumns(f table.Format) []listing.Column[api.ClusterMember] {
	return []listing.Column[api.ClusterMember]{
		{Key: 'n', Title: "NAME", Cell: func(m api.ClusterMember) string { return m.ServerName }},
		{Key: 'u', Title: "URL", Cell: func(m api.ClusterMember) string { return m.URL }},
		{Key: 'r', Title: "ROLES", Cell: func(m api.ClusterMember) string { return strings.Join(m.Roles, f.Separator()) }},
		{Key: 'a', Title: "ARCHITECTURE", Cell: func(m api.ClusterMember) string { return m.Architecture }},
		{Key: 'f', Title: "FAILURE DOMAIN", Cell: func(m api.ClusterMember) string { return m.FailureDomain }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(m api.ClusterMember) string { return m.Description }},
		{Key: 's', Title: "STATUS", Cell: func(m api.ClusterMember) string { return strings.ToUpper(m.Status) }},
		{Key: 'm', Title: "MESSAGE", Cell: func(m api.ClusterMember) string { return m.Message }},
	}
}

// pollInterval is how often a terminal shows what a removal is waiting for.
const pollInterval = 500 * time.Millisecond

// WithMemberStatus runs work. Meanwhile it shows the member's message from the cluster, if stderr is a terminal.
func WithMemberStatus(ctx context.Context, a *cli.App, c *client.Client, name string, work func(context.Context) error) error {
	if !a.StderrIsTerminal || a.Quiet {
		return work(ctx)
	}
	line := a.StatusLine()
	defer line("")
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(pollInterval):
		}
		pollCtx, cancel := context.WithTimeout(ctx, pollInterval)
		if m, _, err := c.Member(pollCtx, name); err == nil {
			line(name + ": " + m.Message)
		}
		cancel()
	}
}
