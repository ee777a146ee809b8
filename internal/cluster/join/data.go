package join

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/cluster/merge"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Data prepares the import of this server's instances and volumes; *merge.Importer implements it.
type Data interface {
	Inventory(ctx context.Context) (*merge.Inventory, error)
	CheckReceived(ctx context.Context, plan *api.JoinPlan, received merge.Exposures)
	Prepare(ctx context.Context, cluster *state.View, req merge.Request) (*merge.Plan, error)
}

// importsData reports whether the cluster needs rows for this server's data. It already has those of a server that rejoins.
func (a *attempt) importsData() bool { return a.req.KeepData && a.formerID == "" }

func (a *attempt) mergeRequest(memberID string) merge.Request {
	return merge.Request{
		MemberID: memberID, Name: a.req.ServerName, Address: a.req.ServerAddress, Rename: a.req.Rename,
		AllowRestart: a.req.AllowRestart, Suggest: a.suggest,
	}
}

// askForPlan has a member plan the import. The state of the cluster is not sent to a server that may never join.
func (a *attempt) askForPlan(ctx context.Context) error {
	a.plan = api.JoinPlan{}
	if !a.importsData() {
		return nil
	}
	own, err := a.cfg.Data.Inventory(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	answer, err := a.found.Load().Plan(ctx, a.joinRequest(), PlanRequest{Request: a.mergeRequest(""), Inventory: *own})
	if errors.Is(err, api.NotFound) {
		return errOldCluster()
	} else if err != nil {
		return fmt.Errorf("plan the import: %w", err)
	}
	a.plan = answer.JoinPlan
	a.cfg.Data.CheckReceived(ctx, &a.plan, answer.Received)
	return nil
}

// prepareImport plans the import again, from the present state of both sides, and records the plan.
func (a *attempt) prepareImport(ctx context.Context, view *raftstore.View) error {
	if !a.importsData() {
		return nil
	}
	a.progress("Waiting for this server's operations")
	plan, err := a.cfg.Data.Prepare(ctx, view.View, a.mergeRequest(a.rec.Replica.ID))
	if err != nil {
		return err
	}
	a.plan = plan.JoinPlan
	return joinProblems(plan.Conflicts)
}

// DryRun makes the checks of Join, and returns the plan with all problems as its conflicts. It neither claims the token nor changes
// anything else. The caller must have called Begin or BeginSettled.
func (j *Joiner) DryRun(ctx context.Context, req api.JoinDryRunPost) (*api.JoinPlan, error) {
	a := &attempt{Joiner: j, req: req.ClusterPut, suggest: req.Suggest, progress: func(string) {}}
	release, err := j.cfg.Listen(req.ServerAddress)
	if err != nil {
		return nil, a.explainListen(err)
	}
	defer release()
	defer j.cfg.Mesh.Release(ctx)
	if err := a.readToken(); err != nil {
		return nil, err
	}
	if err := a.findOnAnyPath(ctx); err != nil {
		return nil, err
	}
	found, newKey, err := a.findProblems(ctx)
	if err != nil {
		return nil, err
	}
	if newKey && a.mayReplaceKey() {
		found = slices.DeleteFunc(found, isKeyProblem)
	}
	a.plan.Conflicts = found
	return &a.plan, nil
}
