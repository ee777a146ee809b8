package preseed

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// DryRun checks the join in p, and prints its plan. It changes nothing.
func DryRun(ctx context.Context, a *cli.App, c *client.Client, p *Preseed) error {
	put, err := p.Request(ctx, a, c)
	if err != nil {
		return err
	}
	if _, err := p.ShowPlan(ctx, a, c, api.JoinDryRunPost{ClusterPut: *put}); err != nil {
		return err
	}
	if err := p.announceLosses(ctx, a, c, put); err != nil {
		return err
	}
	a.Infof("This server can join as %s. Nothing was changed, and the token is still valid.", put.ServerName)
	return nil
}

// Plan has the server check a join. A server that would ignore keep_data, and delete its volumes, fails with api.NotFound.
func (p *Preseed) Plan(ctx context.Context, a *cli.App, c *client.Client, req api.JoinDryRunPost) (*api.JoinPlan, error) {
	undo, err := (&Preseed{Config: MergeConfig(p.Config, nil)}).listenOnWildcard(ctx, c)
	if err != nil {
		return nil, err
	}
	plan, err := c.DryRunJoin(ctx, req)
	if undoErr := undo(); undoErr != nil {
		a.Warnf("this server still listens on all its addresses: %v", undoErr)
	}
	return plan, err
}

// ShowPlan is Plan, and prints the result. It fails if there are conflicts, which it prints too.
func (p *Preseed) ShowPlan(ctx context.Context, a *cli.App, c *client.Client, req api.JoinDryRunPost) (*api.JoinPlan, error) {
	plan, err := p.Plan(ctx, a, c, req)
	if err != nil {
		return nil, err
	}
	if req.KeepData && (!a.Quiet || req.Suggest) {
		printPlan(a.Stdout, plan)
	}
	for _, warning := range plan.Warnings {
		a.Warnf("%s", warning)
	}
	switch len(plan.Conflicts) {
	case 0:
		return plan, nil
	case 1:
		return nil, cli.WithDefaultHint(&plan.Conflicts[0])
	}
	for _, conflict := range plan.Conflicts {
		a.PrintProblem(&conflict)
	}
	return nil, api.Errorf(api.JoinRefused, "This server cannot join, for the %d reasons above", len(plan.Conflicts)).
		WithHint("nothing was changed; remove them, then run the same command again")
}

func printPlan(w io.Writer, plan *api.JoinPlan) {
	if plan.Instances+plan.Volumes+len(plan.Changes) == 0 {
		return
	}
	outcome := "which can join with it"
	if len(plan.Conflicts) > 0 {
		outcome = "which cannot join with it yet"
	}
	fmt.Fprintf(w, "This server has %s and %s, %s:\n",
		textfmt.Count(plan.Instances, "instance"), textfmt.Count(plan.Volumes, "volume"), outcome)
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, change := range plan.Changes {
		fmt.Fprintf(columns, "  %s\t%s\t%s\n", change.Entity, api.DataItem{Project: change.Project, Name: change.Name}, change.Effect)
	}
	_ = columns.Flush() // like the other lines, it reports no failure of the output
	if len(plan.NotImported) > 0 {
		fmt.Fprintf(w, "Not imported: %s\n", strings.Join(plan.NotImported, ", "))
	}
}
