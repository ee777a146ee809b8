package evacuation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/wait"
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

// attempts has the failed moves by instance ID.
type attempts map[string]*attempt

type attempt struct {
	// err is the last error. busy says that another operation on the instance has caused it, which is not a failure.
	err  error
	busy bool
	// targets has the member ID of each failure.
	targets []string
}

func (a attempts) exhausted(i *state.Instance) bool {
	return a[i.ID] != nil && len(a[i.ID].targets) >= maxFailures
}

func (a attempts) failedOn(i *state.Instance, m *state.Member) bool {
	return a[i.ID] != nil && slices.Contains(a[i.ID].targets, m.ID)
}

// A drain moves instances, off this member or back to it, until its plan has no more moves.
type drain struct {
	*Service
	req Request
	// during and after are the member's maintenance states.
	during, after string
	plan          func(ctx context.Context, view *state.View, tried attempts) ([]step, error)

	mu    sync.Mutex
	tried attempts
	// lastMove is when the drain began, or a move last succeeded.
	lastMove time.Time
}

// run begins the maintenance, moves the instances, and calls finish with the steps of those that stay. After a failure it
// returns the member to service.
func (d *drain) run(ctx context.Context, from, mode string, finish func(left []step) error) error {
	begin := state.MemberMaintenance{ID: d.req.Member, From: from, To: d.during, Mode: mode}
	if m, ok := d.cfg.Store.Local().Member(d.req.Member); ok && m.IsMovingInstances() && m.Maintenance != d.during {
		return state.MaintenanceConflict(m, d.during)
	}
	select {
	case d.busy <- struct{}{}: // a repeated request waits for the first, and then finds little to do
		defer func() { <-d.busy }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := d.propose(ctx, begin, d.req.By); err != nil {
		return err
	}
	left, err := d.moveAll(ctx)
	if err == nil {
		err = finish(left)
	}
	if m, ok := d.cfg.Store.Local().Member(d.req.Member); err == nil || !ok || !m.IsMovingInstances() || m.Maintenance != d.during {
		return err
	}
	if d.propose(context.WithoutCancel(ctx), state.MemberMaintenance{ID: d.req.Member, From: d.during}, d.req.By) != nil {
		return api.AsError(err).WithHint("the member continues when it reaches the cluster again; see incus cluster list")
	}
	return err
}

// isCurrent reports whether the member's row still asks for this drain. A later request may have changed it.
func (d *drain) isCurrent(view *state.View) bool {
	m, ok := view.Member(d.req.Member)
	return ok && (m.Maintenance == d.during || m.Maintenance == d.after) && state.MovesInstances(m.MaintenanceMode)
}

func (d *drain) moveAll(ctx context.Context) (left []step, err error) {
	d.tried, d.lastMove = attempts{}, time.Now()
	for {
		view, err := d.read(ctx)
		if err != nil {
			return nil, err
		}
		if !d.isCurrent(view.View) {
			return nil, api.Errorf(api.Conflict, "A later request has changed the maintenance of the cluster member").WithHint("see incus cluster list")
		}
		steps, err := d.plan(ctx, view.View, d.tried)
		if err != nil {
			return nil, err
		}
		overdue := time.Since(d.lastMove) >= busyTimeout
		var due []step
		waiting := false
		for _, st := range steps {
			refused := d.tried[st.instance.ID] != nil && d.tried[st.instance.ID].busy
			if st.action == api.EvacuationMigrate && !(refused && overdue) {
				due = append(due, st)
			}
			waiting = waiting || st.action == api.EvacuationWait && !overdue
		}
		if len(due) == 0 && !waiting {
			return steps, d.failure(view.View, steps)
		}
		if !d.pass(ctx, due) || len(due) == 0 {
			wait.Sleep(ctx, passInterval)
		}
	}
}

// pass executes steps, and reports whether all have succeeded. After a failure it leaves the other steps between the same
// members to the next plan, because one of them may have failed.
func (d *drain) pass(ctx context.Context, steps []step) (ok bool) {
	type link struct{ source, target string }
	broken := map[link]bool{}
	var group errgroup.Group
	group.SetLimit(parallelism)
	for _, st := range steps {
		group.Go(func() error {
			l := link{st.instance.MemberID, st.target.ID}
			d.mu.Lock()
			skip := broken[l]
			d.mu.Unlock()
			if skip || ctx.Err() != nil || !d.isCurrent(d.cfg.Store.Local().View) {
				return nil
			}
			err := d.move(ctx, st.instance, st.target)
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.record(st, err) {
				broken[l] = true
			}
			return err
		})
	}
	return group.Wait() == nil
}

// record stores the result of a move, and reports whether it counts as a failure. The caller holds d.mu.
func (d *drain) record(st step, err error) (failed bool) {
	i := st.instance
	if err == nil {
		delete(d.tried, i.ID)
		d.lastMove = time.Now()
		return false
	}
	a := cmp.Or(d.tried[i.ID], &attempt{})
	d.tried[i.ID], a.err = a, err
	if a.busy = state.IsInstanceBusy(err) || d.isSnapshotting(i, err); a.busy {
		return false
	}
	d.cfg.Log.Warn("cannot move an instance for maintenance", "instance", i.Name, "project", i.Project, "member", st.target.Name, "err", err)
	a.targets = append(a.targets, st.target.ID)
	return true
}

// isSnapshotting reports whether a snapshot that has begun since the plan explains the refusal of a move.
func (d *drain) isSnapshotting(i *state.Instance, err error) bool {
	view := d.cfg.Store.Local()
	now, ok := view.Instance(i.ID)
	return ok && errors.Is(err, api.Conflict) && now.Operation().Kind == "" && view.BusyWith(now) != ""
}

// failure returns the error that lists the instances which should have moved and have not; nil if there are none.
func (d *drain) failure(view *state.View, steps []step) error {
	reasons := map[string]string{}
	for _, st := range steps {
		if st.action != api.EvacuationStop && st.action != api.EvacuationForceStop {
			reasons[describe(st.instance)] = st.reason
		}
	}
	for id, a := range d.tried {
		i, ok := view.Instance(id)
		if !ok || i.Phase == state.InstanceDeleting {
			continue
		}
		here := i.MemberID == d.req.Member
		if arrived := here == (d.during == state.MaintenanceRestoring); !arrived || i.Operation().Kind != "" {
			reasons[describe(i)] = a.err.Error()
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		lines = append(lines, fmt.Sprintf("%s: %s", name, reasons[name]))
	}
	list, name := strings.Join(truncate(lines), "\n - "), view.MemberName(d.req.Member)
	if d.during == state.MaintenanceRestoring {
		return api.Errorf(api.Unavailable, "Failed to restore instances:\n - %s", list).
			WithHint("the member is in service; fix the cause and repeat: incus cluster restore %s", name)
	}
	return api.Errorf(api.Unavailable, "Failed to evacuate instances:\n - %s", list).
		WithHint("fix the cause and repeat, or stop the remaining instances: incus cluster evacuate %s --action stop", name)
}
