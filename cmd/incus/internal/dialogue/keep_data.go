package dialogue

import (
	"context"
	"errors"
	"slices"

	"incusd/api"
	"incusd/cmd/incus/internal/preseed"
)

// HasKnownData reports whether a server's database has instances or custom volumes. A join then keeps the server's data.
func HasKnownData(local *api.MemberData) bool {
	return slices.ContainsFunc(slices.Concat(local.Instances, local.Volumes), func(d api.DataItem) bool { return !d.Unknown })
}

// ConfirmPlan shows how the server would join with its data, and asks the user to confirm that. p gets the renames and the
// restarts of the plan. ConfirmPlan returns the keys in asked, without those of the pools and networks that the server keeps.
func (d *Dialogue) ConfirmPlan(ctx context.Context, p *preseed.Preseed, asked []api.ClusterMemberConfigKey) ([]api.ClusterMemberConfigKey, error) {
	p.Cluster.KeepData = true
	put, err := p.Request(ctx, d.app, d.client)
	if err != nil {
		return nil, err
	}
	req := api.JoinDryRunPost{ClusterPut: *put, Suggest: true}
	plan, err := p.ShowPlan(ctx, d.app, d.client, req)
	if err != nil {
		return nil, err
	}
	confirmed, err := d.YesNo(ctx, "Join with these changes? (yes/no) [default=no]: ", false)
	if err != nil {
		return nil, err
	}
	if !confirmed {
		return nil, errors.New("User aborted configuration")
	}
	if plan.Restarts > 0 { // allow_restart would also cover a container that was started during the question
		now, err := p.Plan(ctx, d.app, d.client, req)
		if err != nil {
			return nil, err
		}
		if now.Restarts != plan.Restarts || !slices.Equal(now.Changes, plan.Changes) {
			d.app.Noticef("The plan has changed meanwhile.")
			return d.ConfirmPlan(ctx, p, asked)
		}
	}
	p.Confirmed = true
	p.Cluster.Rename, p.Cluster.AllowRestart = plan.Suggested, plan.Restarts > 0
	return slices.DeleteFunc(slices.Clone(asked), func(key api.ClusterMemberConfigKey) bool {
		return slices.ContainsFunc(plan.Kept, func(k api.JoinKept) bool { return k.Entity == key.Entity && k.Name == key.Name })
	}), nil
}
