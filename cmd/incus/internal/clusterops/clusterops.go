// Package clusterops holds the operations on a cluster and its members that several command groups need.
package clusterops

import (
	"context"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

// LeaveHint is the next step for a member that should join another cluster.
const LeaveHint = "to join another cluster, leave this one first: incus admin cluster disable"

// The doctor's finding codes for a member address that is unreachable, or will be.
const (
	findingAddressWrong     = "address_wrong"
	findingAddressTemporary = "address_temporary"
)

// WarnAddresses warns about member addresses that other servers cannot reach, because a joining server could not
// diagnose that itself. Slower checks are left to "incus cluster doctor".
func WarnAddresses(ctx context.Context, a *cli.App, c *client.Client) {
	warnOfFindings(ctx, a, c, findingAddressWrong)
}

// WarnTokenAddresses is WarnAddresses that also warns about addresses that will be removed. A bootstrap does not need
// that, because the daemon warns of its own address.
func WarnTokenAddresses(ctx context.Context, a *cli.App, c *client.Client) {
	warnOfFindings(ctx, a, c, findingAddressWrong, findingAddressTemporary)
}

func warnOfFindings(ctx context.Context, a *cli.App, c *client.Client, codes ...string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	diagnosis, err := c.Diagnosis(ctx)
	if err != nil {
		return
	}
	for _, f := range diagnosis.Findings {
		if slices.Contains(codes, f.Code) {
			a.Warnf("%s; %s", f.Cause, f.NextStep)
		}
	}
}

// RequireClustered fails with api.NotClustered unless the server is a cluster member.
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

// OnMember returns the RunE of a command whose first argument is [<remote>:]<member>. It fails on a standalone server.
func OnMember(a *cli.App, action cli.Action) cli.RunFunc {
	return a.OnName(func(ctx context.Context, c *client.Client, name string, args []string) error {
		if err := RequireClustered(ctx, c); err != nil {
			return err
		}
		return action(ctx, c, name, args)
	})
}

// MemberColumns returns the columns of a member list.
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

// pollInterval is the refresh interval of WithMemberStatus.
const pollInterval = 500 * time.Millisecond

// WithMemberStatus runs work and, if stderr is a terminal, displays the named member's status message meanwhile.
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
