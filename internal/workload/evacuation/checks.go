package evacuation

import (
	"context"

	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/moves"
)

// checks has what the hosts have said about the moves of this member's instances in one view.
type checks struct {
	instances *instances.Service
	view      *state.View
	// defers makes verify accept a move without a verdict, and add it to deferred, which is by the ID of the target.
	defers   bool
	deferred map[string]map[*state.Instance]instances.MoveRequest

	verdicts   map[candidateMove]moves.Verdict
	footprints map[string]footprint // by instance ID
}

// A candidateMove has the IDs of an instance and of a member that it may move to.
type candidateMove struct{ instance, target string }

// A footprint has the results of instances.Status.Footprint.
type footprint struct {
	memory int64
	disk   map[string]int64
}

func (s *Service) newChecks(view *state.View) *checks {
	return &checks{
		instances: s.cfg.Instances, view: view, deferred: map[string]map[*state.Instance]instances.MoveRequest{},
		verdicts: map[candidateMove]moves.Verdict{}, footprints: map[string]footprint{},
	}
}

// verify is instances.Service.VerifyMove for the departure of an instance.
func (c *checks) verify(ctx context.Context, i *state.Instance, target *state.Member) (needed map[string]int64, err error) {
	if v, known := c.verdicts[candidateMove{i.ID, target.ID}]; known {
		return v.Needed, v.Err
	}
	req := departure(c.view, i, target)
	if !c.defers {
		return c.instances.VerifyMove(ctx, c.view, i, req)
	}
	if c.deferred[target.ID] == nil {
		c.deferred[target.ID] = map[*state.Instance]instances.MoveRequest{}
	}
	c.deferred[target.ID][i] = req
	return nil, nil
}

// askDeferred gets the verdicts of the deferred moves.
func (c *checks) askDeferred(ctx context.Context) {
	for target, requests := range c.deferred {
		for instance, v := range c.instances.VerifyMoves(ctx, c.view, requests) {
			c.verdicts[candidateMove{instance, target}] = v
		}
	}
	clear(c.deferred)
}

func (c *checks) footprint(ctx context.Context, i *state.Instance) (memory int64, disk map[string]int64) {
	f, known := c.footprints[i.ID]
	if !known {
		f.memory, f.disk = c.instances.Status.Footprint(ctx, c.view, i)
		c.footprints[i.ID] = f
	}
	return f.memory, f.disk
}
