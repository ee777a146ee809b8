package evacuation

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

const (
	// parallelism is how many instances move at the same time.
	parallelism = 4
	// maxFailures is how often the move of an instance may fail. Each failure may have restarted its container.
	maxFailures = 2
	// busyTimeout is how long a drain waits for other operations on its instances after its last successful move.
	busyTimeout = time.Minute
	// passInterval is the pause before failed and busy instances are planned again.
	passInterval = time.Second
)

var errSuperseded error = api.Errorf(api.Conflict, "A later request has changed the maintenance of the cluster member").
	WithHint("see incus cluster list")

// An attempt has the failed moves of an instance.
type attempt struct {
	// err is the last error. busy says that another operation on the instance has caused it, which is not a failure.
	err  error
	busy bool
	// targets has the member ID of each failure, or "" if the guest has caused it.
	targets []string
	// wasRepeated says that a step with isRepetition has failed. It is not in targets, so another member is still tried.
	wasRepeated bool
}

// isFinal reports whether the instance gets no further move. Another target would not help a container that does not shut down. a
// may be nil.
func (a *attempt) isFinal() bool {
	return a != nil && (len(a.targets) >= maxFailures || errors.Is(a.err, api.NotShutDown))
}

// hasFailed reports whether a move to a member has failed. a may be nil.
func (a *attempt) hasFailed(m *state.Member) bool {
	return a != nil && slices.Contains(a.targets, m.ID)
}

// A drain moves instances, off this member or back to it, until none can move any more.
type drain struct {
	*Service
	req Request
	// during and after are the member's maintenance states.
	during, after state.MaintenanceState
	// list returns the instances that have yet to move, in their order. plan is called just before the move of each.
	list func(view *state.View, member string) []*state.Instance
	plan func(ctx context.Context, now situation, i *state.Instance) step
	// begunIn is the member's state after the drain has begun. It is the final one if a complete maintenance is repeated.
	begunIn state.MaintenanceState

	mu sync.Mutex
	// tried and moving are by instance ID.
	tried  map[string]*attempt
	moving map[string]bool
	// lastMove is when the drain began, a move last succeeded, or the wait was last extended.
	lastMove time.Time
}

// A situation is what a drain knows when it plans the step of an instance.
type situation struct {
	view   *state.View
	member *state.Member
	// moving has the IDs of the instances that the drain is moving.
	moving map[string]bool
	// tried is nil unless a move of this instance has failed.
	tried *attempt
	// overdue says that the drain has stopped waiting for busy instances.
	overdue bool
}

// run begins the maintenance, moves the instances, and calls finish with the steps of those that stay. After a failure it
// returns the member to service.
func (d *drain) run(ctx context.Context, from state.MaintenanceState, mode string, finish func(left []step) error) error {
	begin := state.MemberMaintenance{ID: d.req.Member, From: from, To: d.during, Mode: mode}
	if m, ok := d.cfg.Store.Local().Member(d.req.Member); ok && m.IsMovingInstances() && m.Maintenance != d.during {
		return state.MaintenanceConflict(m, d.during)
	}
	release, err := d.busy.Wait(ctx, "") // a repeated request waits for the first, and then finds little to do
	if err != nil {
		return err
	}
	defer release()
	if err := d.cfg.ProposeWithin(ctx, storeTimeout, state.KindMemberMaintenance, begin, d.req.By); err != nil {
		return err
	}
	left, err := d.moveAll(ctx)
	if err == nil {
		err = finish(left)
	}
	if m, ok := d.cfg.Store.Local().Member(d.req.Member); err == nil || !ok || !m.IsMovingInstances() || m.Maintenance != d.during {
		return err
	}
	undo := state.MemberMaintenance{ID: d.req.Member, From: d.during}
	if d.cfg.ProposeWithin(context.WithoutCancel(ctx), storeTimeout, state.KindMemberMaintenance, undo, d.req.By) != nil {
		return api.AsError(err).WithHint("the member continues when it reaches the cluster again; see incus cluster list")
	}
	return err
}

// moveAll repeats passes until one finds nothing to move or to wait for, and returns the steps of that one.
func (d *drain) moveAll(ctx context.Context) (left []step, err error) {
	view := d.cfg.Store.Local()
	if m, ok := view.Member(d.req.Member); ok {
		d.begunIn = m.Maintenance
	}
	if err := d.cfg.Failpoint.At(PointBegun); err != nil {
		return nil, err
	}
	d.tried, d.moving, d.lastMove = map[string]*attempt{}, map[string]bool{}, time.Now()
	for {
		left, done, err := d.pass(ctx, d.list(view.View, d.req.Member))
		if err == nil && !done && (len(d.tried) > 0 || slices.ContainsFunc(left, step.waits)) {
			d.extendWait(left)
			wait.Sleep(ctx, passInterval)
		}
		if err == nil {
			view, err = d.cfg.ReadWithin(ctx, storeTimeout)
		}
		switch {
		case err != nil:
			return nil, err
		case done:
			if m, err := d.member(view.View); err != nil && (m == nil || m.Maintenance != d.after) { // a repeated request may have finished it
				return nil, err
			}
			return left, cmp.Or(d.cfg.Failpoint.At(PointDrained), d.failure(view.View, left))
		}
	}
}

// extendWait restarts busyTimeout if instances are busy after a pass, and the request keeps waiting for them.
func (d *drain) extendWait(left []step) {
	view := d.cfg.Store.Local().View
	busy := collect.Filter(d.list(view, d.req.Member), func(i *state.Instance) bool {
		isWaiting := slices.ContainsFunc(left, func(st step) bool { return st.waits() && st.instance.ID == i.ID })
		return isWaiting && view.BusyWith(i) != "" || d.tried[i.ID] != nil && d.tried[i.ID].busy
	})
	if len(busy) > 0 && d.req.AwaitBusy != nil && d.req.AwaitBusy(instances.Summarize(busy)) {
		d.lastMove = time.Now()
	}
}

// pass plans each instance when there is a slot for its move, so that the plan is recent. It returns the steps that it has not
// executed, and whether there was nothing to move or to wait for.
func (d *drain) pass(ctx context.Context, all []*state.Instance) (left []step, done bool, err error) {
	var moves sync.WaitGroup
	defer moves.Wait()
	slots, done := make(chan struct{}, parallelism), true
	for _, listed := range all {
		slots <- struct{}{}
		now, err := d.situation(listed)
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return nil, false, err
		}
		switch i, ok := now.view.Instance(listed.ID); {
		case !ok || i.MemberID != listed.MemberID || i.Phase == state.InstanceDeleting:
			done = false
		case !now.tried.isFinal():
			st := d.plan(ctx, now, i)
			if st.action == api.EvacuationMigrate && !(now.overdue && now.tried != nil && now.tried.busy) {
				done = false
				d.mu.Lock()
				d.moving[i.ID] = true
				d.mu.Unlock()
				moves.Go(func() {
					d.record(st, d.move(ctx, i, st.target))
					<-slots
				})
				continue
			}
			left = append(left, st)
			done = done && (!st.waits() || now.overdue)
		}
		<-slots
	}
	return left, done, ctx.Err()
}

// member returns the member's row, if it has one, and an error if that no longer asks for this drain.
func (d *drain) member(view *state.View) (*state.Member, error) {
	m, ok := view.Member(d.req.Member)
	if !ok || m.Maintenance != d.begunIn || !state.MovesInstances(m.MaintenanceMode) {
		return m, errSuperseded
	}
	return m, nil
}

func (d *drain) situation(i *state.Instance) (situation, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	view := d.cfg.Store.Local().View
	m, err := d.member(view)
	return situation{view, m, maps.Clone(d.moving), d.tried[i.ID], time.Since(d.lastMove) >= busyTimeout}, err
}

// record stores the result of a move.
func (d *drain) record(st step, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := st.instance
	delete(d.moving, i.ID)
	if err == nil {
		delete(d.tried, i.ID)
		d.lastMove = time.Now()
		return
	}
	a := cmp.Or(d.tried[i.ID], &attempt{})
	a.busy = d.isBusy(i, err)
	a.err = err
	d.tried[i.ID] = a
	if !a.busy {
		d.cfg.Log.Warn("cannot move an instance for maintenance", "instance", i.Name, "project", i.Project, "member", st.target.Name, "err", err)
		switch {
		case errors.Is(err, api.ExitedDuringMove):
			a.targets = append(a.targets, "")
		case st.isRepetition:
			a.wasRepeated = true
		default:
			a.targets = append(a.targets, st.target.ID)
		}
	}
}

// failure returns the error that lists the instances which should have moved and have not; nil if there are none.
func (d *drain) failure(view *state.View, steps []step) error {
	reasons := map[string]string{}
	for _, st := range steps {
		if st.action != api.EvacuationStop && st.action != api.EvacuationForceStop {
			reasons[describe(st.instance)] = st.reason
		}
	}
	var slow error
	for id, a := range d.tried {
		i, ok := view.Instance(id)
		if !ok || i.Phase == state.InstanceDeleting {
			continue
		}
		here := i.MemberID == d.req.Member
		if arrived := here == (d.during == state.MaintenanceRestoring); !arrived || i.Operation().Kind != "" {
			reasons[describe(i)] = a.err.Error()
			if errors.Is(a.err, api.NotShutDown) {
				slow = a.err
			}
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(reasons))
	lines := collect.Map(names, func(name string) string { return name + ": " + reasons[name] })
	list, name := strings.Join(truncate(lines), "\n - "), view.MemberName(d.req.Member)
	err := api.Errorf(api.Unavailable, "Failed to evacuate instances:\n - %s", list).
		WithHint("fix the cause and repeat, or stop the remaining instances: incus cluster evacuate %s --action stop", name)
	if d.during == state.MaintenanceRestoring {
		err = api.Errorf(api.Unavailable, "Failed to restore instances:\n - %s", list).
			WithHint("the member is in service; fix the cause and repeat: incus cluster restore %s", name)
	}
	if slow != nil {
		return err.WithDetail(api.NotShutDown).WithHint("%s", api.AsError(slow).Hint)
	}
	return err
}
