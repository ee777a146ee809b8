package evacuation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

const (
	// stopPoll is the time between two checks of the containers that an evacuation stops.
	stopPoll = 200 * time.Millisecond
	// stopMargin is added to their timeout, for the member to begin the shutdowns. killMargin is added if they are then killed.
	stopMargin = 10 * time.Second
	killMargin = time.Minute
)

// States returns the states of instances by their ID. It omits those of a member that does not answer.
type States func(context.Context, *raftstore.View, []*state.Instance) map[string]api.InstanceState

// LocalStates is the States of this member's instances.
func (s *Service) LocalStates(ctx context.Context, _ *raftstore.View, _ []*state.Instance) map[string]api.InstanceState {
	return s.cfg.Instances.Status.States(ctx, nil, instances.StatusOnly)
}

// EvacuateAndStop is Evacuate that also waits until the remaining containers have stopped. If one outlasts its timeout and may
// not be killed, or ctx ends, the member returns to service unless it was evacuated before.
func (s *Service) EvacuateAndStop(ctx context.Context, req Request, states States) (notes []string, err error) {
	before := s.cfg.Store.Local()
	if notes, err = s.Evacuate(ctx, req); err != nil {
		return nil, err
	}
	err = s.awaitStops(ctx, req, states)
	s.reportKills(ctx, before.LastAudit(), instancesOn(before.View, req.Member))
	if err == nil {
		return notes, nil
	}
	givenUp := errors.Is(err, api.NotShutDown) || errors.Is(err, context.Canceled)
	if m, ok := before.Member(req.Member); ok && m.RunsInstances() && givenUp {
		if failure := s.cfg.Members.Restore(context.WithoutCancel(ctx), req.Member, req.By); failure != nil {
			s.cfg.Log.Warn("cannot return a member to service after its evacuation has failed", "member", m.Name, "err", failure)
		}
	}
	return nil, err
}

// awaitStops waits for the runners of an evacuated member, which stop its containers.
func (s *Service) awaitStops(ctx context.Context, req Request, states States) error {
	begun, shown, announced := time.Now(), "", false
	for ; ctx.Err() == nil; wait.Sleep(ctx, stopPoll) {
		view := s.cfg.Store.Local()
		m, ok := view.Member(req.Member)
		if !ok || m.RunsInstances() {
			return errSuperseded
		}
		all := view.InstancesOn(req.Member)
		now := states(ctx, view, all)
		running := collect.Filter(all, func(i *state.Instance) bool {
			observed, known := now[i.ID]
			return known && i.Phase == state.InstanceCreated && observed.StatusCode != api.Stopped
		})
		if len(running) == 0 {
			return ctx.Err()
		}
		busy := collect.Filter(running, func(i *state.Instance) bool { return s.cfg.Instances.IsBusy(i.ID) })
		if len(busy) > 0 && req.AwaitBusy != nil && req.AwaitBusy(instances.Summarize(busy)) {
			begun = time.Now() // their shutdown has yet to begin
		}
		timeout, kills := instances.EvacuationTimeout(view.View, running, req.KillAfter)
		waited := time.Since(begun)
		switch {
		case req.KillAfter != nil && waited >= timeout && m.MaintenanceMode != api.EvacuationForceStop:
			if _, err := s.cfg.Members.Evacuate(ctx, req.Member, api.EvacuationForceStop, req.By); err != nil {
				return err
			}
			begun = time.Now()
		case !kills && waited >= timeout+stopMargin:
			return instances.ErrNotShutDown(timeout, running...)
		case waited >= timeout+killMargin: // a host with a hung disk must not return to service
			return api.Errorf(api.Unavailable, "Member %q has not been able to stop %s", m.Name, instances.Summarize(running)).
				WithHint("the member stays evacuated, and keeps trying; see incus operation list, and check its disks")
		}
		if text := "Stopping " + instances.Summarize(running); text != shown {
			shown = text
			req.Progress(text)
		}
		if waited >= stopMargin && !announced {
			announced = true
			defer operations.FromContext(ctx).Notify(api.OperationStopProgress, instances.DescribeWait(timeout, running...))()
		}
	}
	return ctx.Err()
}

// reportKills adds to the operation of ctx the kills of some instances since an entry of the audit log. Those by a runner's
// reconciliation, or on another member, reach the operation in no other way.
func (s *Service) reportKills(ctx context.Context, since uint64, all []*state.Instance) {
	if len(all) == 0 {
		return
	}
	view, _ := s.cfg.ReadWithin(ctx, storeTimeout)
	for _, e := range cmp.Or(view, s.cfg.Store.Local()).AuditAfter(since) {
		n := slices.IndexFunc(all, func(i *state.Instance) bool {
			return e.Action == api.AuditKill && e.Project == i.Project && e.Object == "instances/"+i.Name
		})
		if n >= 0 {
			operations.FromContext(ctx).Notify(api.OperationKilled, instances.DescribeKill(all[n], e.Detail))
		}
	}
}
