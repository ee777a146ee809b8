package instances

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/state"
	"incusd/internal/workload/instances/validate"
	"incusd/internal/workload/moves"
)

// A MoveRequest says where an instance goes. Empty fields keep their value.
type MoveRequest struct {
	// Member is the ID of the target.
	Member              string
	Project, Name, Pool string
	// InstanceOnly deletes the snapshots instead of moving them.
	InstanceOnly bool
	// Config is merged into the instance's configuration; an empty value unsets a key. Volatile keys are not validated. A move
	// to another member unsets volatile.evacuate.origin unless Config has it.
	Config map[string]string
	// Devices replace those of the same name.
	Devices  map[string]map[string]string
	Profiles []string
	// Restart permits moving a running container. It is shut down, and started on the target.
	Restart bool
	// OnStop, unless nil, is called before that shutdown.
	OnStop func()
	// KillAfter, unless nil, is the number of seconds after which the shutdown kills.
	KillAfter *int
	// Switchover says that the move promotes a replica.
	Switchover bool
}

// CheckMove reports why a move would be rejected, as far as the replicated state tells. It has no side effects.
func CheckMove(view *state.View, i *state.Instance, req MoveRequest) error {
	begin := draftMove(view, i, req)
	next := begin.Instance.Apply(i)
	if err := cmp.Or(checkMoveChanges(view, i, next, req), moves.CheckOnline(view, begin.Target)); err != nil {
		return err
	}
	if err := schema.CheckMemoryLimit(i.Config, next.Config); err != nil {
		return err
	}
	if m, ok := view.Member(begin.Target); ok && begin.Target != i.MemberID && !slices.Contains(api.RunnableArchitectures(m.Architecture), i.Architecture) {
		return api.Errorf(api.BadRequest, "Requested architecture isn't supported by member %q", m.Name).
			WithHint("the member is %s, and the instance is %s", m.Architecture, i.Architecture)
	}
	if next.Name != i.Name || next.Project != i.Project {
		if _, taken := view.InstanceNamed(next.Project, next.Name); taken {
			return api.Errorf(api.Conflict, "Name %q already in use", next.Name).WithHint("choose another name: incus move %s NEW-NAME, with the same flags", i.Name)
		}
	}
	if _, ok := view.Project(next.Project); ok {
		if err := validate.Profiles(view, next.Project, next.Profiles); err != nil {
			return err
		}
	}
	if _, _, err := view.TryMove(begin); err != nil {
		return err
	}
	return checkNetworksOn(view, next, begin.Target)
}

// checkNetworksOn rejects an instance with a managed network that a member has not created, or cannot start.
func checkNetworksOn(view *state.View, i *state.Instance, member string) error {
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		network, ok := view.Network(view.Owner(i.Project, state.ProjectFeatureNetworks), cmp.Or(devices[name]["network"], devices[name]["parent"]))
		if ok && devices[name]["type"] == "nic" && member != i.MemberID && network.Members[member].Status != state.EntityCreated {
			return api.Errorf(api.Unavailable, "Network %q is not available on member %q", network.Name, view.MemberName(member)).
				WithHint("see incus network show %s --target %s", network.Name, view.MemberName(member))
		}
	}
	return nil
}

// MovedInstance returns the settings that an instance has after a move, with its current owner.
func MovedInstance(view *state.View, i *state.Instance, req MoveRequest) *state.Instance {
	return draftMove(view, i, req).Instance.Apply(i)
}

// checkMoveChanges rejects a move that changes nothing, or too much for an instance that should run.
func checkMoveChanges(view *state.View, i, next *state.Instance, req MoveRequest) error {
	stays := cmp.Or(req.Member, i.MemberID) == i.MemberID && next.Project == i.Project && view.RootPoolOf(next) == view.RootPoolOf(i)
	stop := "stop it first: incus stop " + commandTarget(i)
	switch {
	case stays && req.Member != "":
		return api.Errorf(api.BadRequest, "Requested target server is the same as current server")
	case stays && req.Pool != "":
		return api.Errorf(api.BadRequest, "Requested storage pool is the same as current pool")
	case stays && next.Name == i.Name:
		return api.Errorf(api.BadRequest, "The move changes neither the member, the pool, the project nor the name of the instance")
	case !i.Running, i.HasFailedToStart():
	case next.Project != i.Project:
		return api.Errorf(api.BadRequest, "Instance must be stopped to be moved across projects").WithHint("%s", stop)
	case next.Name != i.Name:
		return api.Errorf(api.BadRequest, "Instance must be stopped to change their names").WithHint("%s", stop)
	}
	return nil
}

// renames reports whether a move changes the name or the project, for which the instance must not be meant to run.
func (req MoveRequest) renames(i *state.Instance) bool {
	return cmp.Or(req.Project, i.Project) != i.Project || cmp.Or(req.Name, i.Name) != i.Name
}

// draftMove returns the command that begins a move, without its ID. The root disk stays in its pool unless the request names
// another one, whatever the new profiles say.
func draftMove(view *state.View, i *state.Instance, req MoveRequest) state.MoveBegin {
	target, next := cmp.Or(req.Member, i.MemberID), i.Clone()
	next.Project, next.Name = cmp.Or(req.Project, i.Project), cmp.Or(req.Name, i.Name)
	if req.Profiles != nil {
		next.Profiles = req.Profiles
	}
	if next.Devices == nil {
		next.Devices = map[string]map[string]string{}
	}
	maps.Copy(next.Devices, req.Devices)
	moveRootDisk(view, next, cmp.Or(req.Pool, state.RootPool(req.Devices), view.RootPoolOf(i)))
	config := map[string]string{}
	if target != i.MemberID {
		config[state.EvacuationOriginKey] = ""
		if m, ok := view.Member(target); ok && !slices.Contains(m.Groups, i.Config[state.ClusterGroupKey]) {
			config[state.ClusterGroupKey] = ""
		}
	}
	maps.Copy(config, req.Config)
	return state.MoveBegin{Subject: i.ID, Generation: i.Generation, Target: target, Instance: &state.InstanceChange{
		Project: next.Project, Name: next.Name, Root: uuid.NewString(), Profiles: next.Profiles, Devices: next.Devices, Config: config,
		DropSnapshots: req.InstanceOnly,
	}}
}

// VerifyMove is CheckMove for an instance of this member, with the checks that need the hosts: stored backups, free space,
// ID maps and devices. It asks the target, and changes nothing. needed is that of moves.Service.Check.
func (s *Service) VerifyMove(ctx context.Context, view *state.View, i *state.Instance, req MoveRequest) (needed map[string]int64, err error) {
	if err := CheckMove(view, i, req); err != nil {
		return nil, err
	}
	return s.moves.Check(ctx, draftMove(view, i, req))
}

// VerifyMoves is VerifyMove for several instances that go to one other member, which it asks about many at once. The verdicts are by
// instance ID.
func (s *Service) VerifyMoves(ctx context.Context, view *state.View, requests map[*state.Instance]MoveRequest) map[string]moves.Verdict {
	verdicts := map[string]moves.Verdict{}
	var begins []state.MoveBegin
	for i, req := range requests {
		if err := CheckMove(view, i, req); err != nil {
			verdicts[i.ID] = moves.Verdict{Err: err}
		} else {
			begins = append(begins, draftMove(view, i, req))
		}
	}
	maps.Copy(verdicts, s.moves.CheckAll(ctx, begins))
	return verdicts
}

// PrepareMove prepares the move of an instance of this member. The Task returns when the container runs on the target, if it
// should run. If it fails, the instance is as before, or the error says that the outcome is open. Cancelling it aborts the move.
func (s *Service) PrepareMove(view *state.View, i *state.Instance, req MoveRequest, by *api.EventRequestor) (Task, error) {
	if i.MemberID != s.cfg.Store.ID() {
		return nil, errOwnerAbsent(view, i)
	}
	if err := api.CheckKillAfter(req.KillAfter); err != nil {
		return nil, err
	}
	if !i.HasFailedToStart() || !req.renames(i) { // otherwise the Task parks it first
		if err := CheckMove(view, i, req); err != nil {
			return nil, err
		}
	}
	if !req.Restart {
		if err := s.checkStopped(i.ID, errMoveRunning(i)); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context, progress Progress) error {
		defer s.moves.AwaitCleanup(ctx, i.ID)
		return s.runners.do(ctx, i.ID, opMove, func(r *runner) error { return r.move(ctx, s.moves, req, by, progress) })
	}, nil
}

func errMoveRunning(i *state.Instance) error {
	return api.Errorf(api.BadRequest, "Instance must be stopped to be moved statelessly").
		WithHint("add --stateless --refresh to copy it while it runs and restart it on the target, or stop it first: incus stop %s", commandTarget(i))
}

func errExitedDuringMove(i *state.Instance) error {
	return api.Errorf(api.Conflict, "Instance %q has shut down or rebooted during its move", i.Name).
		WithDetail(api.ExitedDuringMove).WithHint("repeat the move")
}

// move is the source's part of a move.
func (r *runner) move(ctx context.Context, mover *moves.Service, req MoveRequest, by *api.EventRequestor, progress Progress) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(r.op.forced, func() { cancel(api.Errorf(api.Conflict, "The instance was stopped during its move")) })()
	view, i, err := r.loadLinearizably(ctx)
	switch {
	case err != nil, !i.HasFailedToStart():
	case !req.renames(i):
		err = r.checkNoTakeoverDue(ctx, i)
	default:
		if err = r.park(ctx, i, by); err == nil {
			view, i, err = r.loadLinearizably(ctx)
		}
	}
	if err != nil {
		return err
	}
	status, err := r.status(r.id)
	err = cmp.Or(err, CheckMove(view, i, req))
	switch {
	case err != nil:
		return err
	case isActive(status) && (!req.Restart || !i.Running):
		return errMoveRunning(i)
	}
	if isActive(status) && r.run != nil { // the restart of a guest that reboots needs the lock
		defer context.AfterFunc(r.run.exited, func() { cancel(errExitedDuringMove(i)) })()
	}
	undoResize := func() error { return nil }
	if next := MovedInstance(view, i, req); cmp.Or(req.Member, i.MemberID) == i.MemberID && view.RootPoolOf(next) == view.RootPoolOf(i) {
		if undoResize, err = r.resize(ctx, view, i, next); err != nil { // no transfer applies the size that the project accounts
			return err
		}
	}
	d := &departure{runner: r, view: view, row: i, req: req, by: by}
	defer d.admitSessions()
	r.admitRounds()
	err = mover.Move(ctx, moves.Request{
		Begin: draftMove(view, i, req), By: by, Progress: progress.Under(progressCopy), Precopy: isActive(status), Stop: d.stop,
		Arrive: func(ctx context.Context, m *state.Move) error { return r.arrive(m, i.Generation) },
	})
	r.excludeRounds()
	if err == nil || errors.Is(err, api.OutcomeUnknown) {
		return err
	}
	if failure := undoResize(); failure != nil {
		r.cfg.Log.Warn("cannot restore the size of a root disk after its move has failed", "instance", i.Name, "project", i.Project, "err", failure)
	}
	if d.halted && r.op.forced.Err() == nil {
		d.admitSessions()
		if failure := d.restart(); failure != nil {
			r.cfg.Log.Warn("cannot start an instance after its move has failed", "instance", i.Name, "project", i.Project, "err", failure)
		}
	}
	return err
}

// A departure is an instance on the source of its move.
type departure struct {
	*runner
	view *state.View
	row  *state.Instance
	req  MoveRequest
	by   *api.EventRequestor
	// halted says that the move has asked the container to shut down.
	halted bool
	// release is nil unless file sessions are kept out.
	release func()
}

// stop ends all writes to the root volume. The desired power state stays, so the container is started wherever the move ends.
func (d *departure) stop(ctx context.Context) error {
	if err := d.keepOutSessions(ctx); err != nil {
		return err
	}
	status, err := d.status(d.id)
	if err != nil {
		return err
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case status == api.Stopped && d.run != nil && d.row.Running:
		return errExitedDuringMove(d.row)
	case status != api.Stopped:
		config, _ := d.view.Expand(d.row)
		d.excludeRounds() // a frozen container could not shut down
		d.endRun()
		d.halted = true
		if d.req.OnStop != nil {
			d.req.OnStop()
		}
		d.admitSessions() // the shutdown may take minutes, and the sessions that open meanwhile end with the container
		if err := d.set.halt(ctx, d.op, d.row, config, d.order()); err != nil {
			return err
		}
		d.unplug(ctx)
		if err := d.keepOutSessions(ctx); err != nil {
			return err
		}
	}
	d.op.departed.Store(true)
	return nil
}

func (d *departure) keepOutSessions(ctx context.Context) (err error) {
	if d.release, err = d.sessions.keepOut(ctx, d.id); err != nil {
		err = api.Errorf(api.Conflict, "Instance %q has an open file session", d.row.Name).
			WithHint("end the file transfer or mount, and repeat the move")
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

func (d *departure) admitSessions() {
	if d.release != nil {
		d.release()
		d.release = nil
	}
}

func (d *departure) order() stopOrder {
	order := stopOrder{cause: causeMove, killAfter: d.req.KillAfter, by: d.by}
	switch {
	case d.expectsShutdown.Load():
		order.cause = causeHostShutdown
	case d.req.Switchover:
		order.cause = causeSwitchover
	case d.req.Config[state.EvacuationOriginKey] != "":
		order.cause = causeEvacuation
	}
	return order
}

// restart starts the container again after its move was aborted.
func (d *departure) restart() error {
	ctx, cancel := context.WithTimeout(d.ctx, operationTimeout)
	defer cancel()
	view, i, err := d.loadLinearizably(ctx)
	if err != nil || !i.Running {
		return err
	}
	if status, err := d.status(d.id); err != nil || isActive(status) {
		return err
	}
	return d.start(ctx, view, i, "started", nil)
}

// RemoveDeparted removes the runtime files, NICs and leases that a move has left of another member's instance.
func (c *Containers) RemoveDeparted(ctx context.Context, id string) error {
	return c.runners.doAfter(ctx, id, opDiscard, func(*operation) bool { return true }, func(r *runner) error {
		if i, ok := r.cfg.Store.Local().Instance(id); ok && i.MemberID == r.cfg.Store.ID() {
			return nil
		}
		return r.removeContainer(ctx)
	})
}
