package merge

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

const (
	// parallelRestarts limits the containers that restart at the same time.
	parallelRestarts = 8
	// resumeInterval is the delay between two attempts to finish a join without a quorum.
	resumeInterval = 5 * time.Second
)

// Finish waits for the pools and networks of a join that has switched the database, and restarts the containers of its plan. It
// fails if anything of the plan has failed. If the cluster cannot be read, the plan stays for Resume.
func (m *Importer) Finish(ctx context.Context) error {
	r, err := m.complete(ctx)
	if r == nil {
		return err
	}
	return cmp.Or(m.cfg.Local.SetJoinPlan(nil), errIncomplete(r.Failures, r.LateFailures))
}

// Resume is Finish for a join whose request has ended. It blocks until the plan is complete or ctx ends. It logs the failures, and
// keeps them for a repeated request.
func (m *Importer) Resume(ctx context.Context) {
	for {
		r, err := m.complete(ctx)
		if r != nil {
			m.cfg.Log.Error("the join with data has failed in part", "err", errIncomplete(r.Failures, r.LateFailures))
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		m.cfg.Log.Warn("the join with data is incomplete", "err", err)
		if !wait.Sleep(ctx, resumeInterval) {
			return
		}
	}
}

// complete executes the rest of the plan, if there is one. It returns the record only if that has failures, and otherwise deletes it.
func (m *Importer) complete(ctx context.Context) (*record, error) {
	unlock, err := m.finishing.LockContext(ctx, "")
	if err != nil {
		return nil, err
	}
	defer unlock()
	r, err := m.load(m.cfg.Store.ID())
	if r == nil || r.Plan == nil {
		return r, err
	}
	if r.LateFailures, err = m.completePlan(ctx, r.Plan); err != nil {
		return nil, fmt.Errorf("this server has joined, and completes the last steps when the cluster has a quorum: %w", err)
	}
	if len(r.Failures)+len(r.LateFailures) == 0 {
		return nil, m.cfg.Local.SetJoinPlan(nil)
	}
	r.Plan = nil
	if err := m.save(r); err != nil {
		return nil, err
	}
	return r, nil
}

// completePlan returns the failures of the last steps. An error says that they must be repeated.
func (m *Importer) completePlan(ctx context.Context, plan *Plan) (failures []string, err error) {
	view, err := m.cfg.ReadWithin(ctx, stepTimeout)
	if err != nil {
		return nil, err
	}
	var problems []error
	for _, row := range slices.Concat(view.Entities(state.EntityPool), view.Entities(state.EntityNetwork)) {
		c, isConverted := collect.Find(plan.Conversions, func(c entities.Conversion) bool { return c.To == row.ID })
		if isConverted {
			isImported := c.From == row.ID && row.Kind == state.EntityNetwork
			problems = append(problems, m.cfg.Entities.AwaitCreated(ctx, row, isImported))
		} else if row.Created && row.Members[m.cfg.Store.ID()].Status == state.EntityPending { // the server's own one had its name
			_ = m.cfg.Entities.AwaitCreated(ctx, row, false) // nothing imported needs it, and a failure raises a warning
		}
	}
	if view, err = m.cfg.ReadWithin(ctx, stepTimeout); err != nil {
		return nil, err
	}
	problems = append(problems, m.restartAll(ctx, view.View, plan.Restarting)...)
	problems = collect.Filter(problems, func(err error) bool { return err != nil })
	if len(problems) > 0 { // they may be due to a lost quorum
		if _, err := m.cfg.ReadWithin(ctx, stepTimeout); err != nil {
			return nil, err
		}
	}
	return collect.Map(problems, error.Error), m.cfg.Failpoint.At(PointRestarted)
}

// restartAll restarts the instances whose containers still have the given process IDs.
func (m *Importer) restartAll(ctx context.Context, view *state.View, pids map[string]int) []error {
	ids := slices.Sorted(maps.Keys(pids))
	results := make([]error, len(ids))
	var group errgroup.Group
	group.SetLimit(parallelRestarts)
	for n, id := range ids {
		i, exists := view.Instance(id)
		if !exists || pids[id] == 0 || i.MemberID != m.cfg.Store.ID() {
			continue
		}
		group.Go(func() error {
			if err := m.restart(ctx, view, i, pids[id]); err != nil {
				results[n] = fmt.Errorf("restart the %s: %w", ref{kindInstance, i.Project, i.Name}, err)
			}
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	return results
}

// restart leaves a container running if it could not start again.
func (m *Importer) restart(ctx context.Context, view *state.View, i *state.Instance, pid int) error {
	if now, err := m.cfg.PIDOf(i.ID); err != nil || now != pid {
		return err
	}
	_, devices := view.Expand(i)
	for _, device := range devices {
		if on := view.BridgeOf(i.Project, device); on != nil && on.Members[i.MemberID].Status != state.EntityCreated {
			return fmt.Errorf("it keeps running, because its network %q has failed", on.Name)
		}
	}
	if err := m.cfg.CheckRestart(ctx, view, i); err != nil {
		return err
	}
	return m.cfg.Restart(ctx, view, i)
}

// errIncomplete returns the error of a join that has left objects behind or failed to restart containers; nil if both lists are empty.
func errIncomplete(notImported, other []string) error {
	const most = 20
	list := func(all []string) string {
		if len(all) > most {
			all = append(all[:most:most], fmt.Sprintf("%d more", len(all)-most))
		}
		return "\n  - " + strings.Join(all, "\n  - ")
	}
	switch {
	case len(notImported) > 0:
		return api.Errorf(api.Conflict, "This server has joined, but the cluster has changed meanwhile, and lacks some of its objects:%s",
			list(append(notImported, other...))).
			WithHint("their data are untouched, their containers keep running, and %s in the state directory has their settings; "+
				"remove the causes, run incus admin recover, and then restart those that the plan would have restarted", rejectedFile)
	case len(other) > 0:
		return api.Errorf(api.EntityFailed, "This server has joined with all its data, but the last steps have failed:%s", list(other)).
			WithHint("remove the causes, then run incus start NAME; an instance that still runs may have no network until incus restart --force NAME")
	}
	return nil
}
