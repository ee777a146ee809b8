package evacuation

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"incusd/internal/base/allowance"
	"incusd/internal/membership"
	"incusd/internal/peer"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/placement"
	"incusd/internal/workload/replication"
)

const (
	// storeTimeout limits a read or a proposal.
	storeTimeout = 15 * time.Second
	// resumeInterval is the pause before interrupted work is resumed, and between the attempts.
	resumeInterval = 2 * time.Second
)

// Failpoints. Each is named after the step that precedes it.
const (
	PointBegun   = "maintenance.begun"   // the member is evacuating or restoring, and nothing has moved
	PointDrained = "maintenance.drained" // all moves have ended, and the member's state is unchanged
)

// Config is what a Service needs. All fields are required.
type Config struct {
	controller.Env
	Members    *membership.Admissions
	Instances  *instances.Service
	Volumes    *moves.Service
	Replicas   *replication.Service
	Placement  *placement.Service
	Operations *operations.Registry
	Peer       peer.Transports
}

// A Service evacuates and restores members. Its methods may be called from any goroutine.
type Service struct {
	cfg Config
	// busy is held by the evacuation or restoration that moves this member's instances.
	busy *allowance.Limiter
	// emptying is held by Empty, around busy.
	emptying *allowance.Limiter
}

// New returns a Service. It resumes nothing until Run is called.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, busy: &allowance.Limiter{Total: 1}, emptying: &allowance.Limiter{Total: 1}}
}

// A Request is an evacuation or a restoration.
type Request struct {
	// Member is the member's ID. Instances move only if that is this member.
	Member string
	// Mode is that of api.ClusterMemberStatePost.
	Mode string
	// KillAfter is that of api.ClusterMemberStatePost.
	KillAfter *int
	// By is nil for the daemon's own requests. Behalf has the headers that name the requestor to another member.
	By     *api.EventRequestor
	Behalf http.Header
	// Progress may be called from several goroutines.
	Progress func(text string)
	// AwaitBusy, if set, is called with the names of the instances that cannot move or stop because of another operation. For as
	// long as it returns true, their wait has no timeout.
	AwaitBusy func(names string) bool
}

// Evacuate takes a member out of service, and returns notes for the user. It blocks until the instances have moved, but not
// until the others have stopped. After an error the member is in service again, unless it was evacuated before or has lost
// the quorum.
func (s *Service) Evacuate(ctx context.Context, req Request) (notes []string, err error) {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return nil, err
	}
	forbidsOutage := req.By == nil && view.RolloutForbidsOutage(req.Member)
	if forbidsOutage && MovesOut(view.View, req.Member, req.Mode) { // before any container restarts in vain
		steps := s.planDepartures(ctx, view.View, req.Member, req.Mode)
		if err := cmp.Or(refuseOutage(steps), refuseNetworkOutage(view.View, req.Member, steps)); err != nil {
			return nil, err
		}
	}
	finish := func(mode string, steps []step) error {
		if err := refuseOutage(steps); err != nil && forbidsOutage {
			return err
		}
		notes = explainStops(steps, req.Progress)
		for _, note := range notes { // Incus's client misses the progress of a short operation
			s.cfg.Log.Info("evacuation leaves instances on their member", "member", view.MemberName(req.Member), "reason", note)
		}
		for _, note := range explainOutages(view.View, s.cfg.Store.Local().View, req.Member) {
			notes = append(notes, note)
			req.Progress(note)
			s.cfg.Log.Warn("evacuation has broken a network", "member", view.MemberName(req.Member), "reason", note)
		}
		kept, err := s.cfg.Members.Evacuate(ctx, req.Member, mode, req.By)
		if kept != "" {
			notes = append(notes, kept)
		}
		return err
	}
	if req.Member != s.cfg.Store.ID() || !MovesOut(view.View, req.Member, req.Mode) {
		err = finish(req.Mode, stopAll(view.View, req.Member, req.Mode))
		return notes, err
	}
	mode := state.ModeAuto
	if isMigration(req.Mode) {
		mode = state.ModeMigrate
	}
	d := &drain{Service: s, req: req, during: state.MaintenanceEvacuating, after: state.MaintenanceEvacuated}
	planner, v := s.cfg.Placement.NewPlanner(view.View), newConvoy(view.View, req.Member, mode)
	d.list = func(view *state.View, member string) []*state.Instance { return v.inOrder(instancesOn(view, member)) }
	d.plan = func(ctx context.Context, now situation, i *state.Instance) step {
		planner.Update(now.view, now.moving, now.view.InstancesOn(req.Member)...)
		v.isOverdue = now.overdue
		return s.planDeparture(ctx, s.newChecks(now.view), planner, v, i, now.tried)
	}
	err = d.run(ctx, "", mode, func(left []step) error { return finish("", left) })
	return notes, withReunion(err, s.cfg.Store.Local().View, instancesOn(view.View, req.Member), req.Member)
}

// Restore takes a member back into service. It blocks until the instances that were evacuated from it have moved back. The
// member is in service also if some of them could not.
func (s *Service) Restore(ctx context.Context, req Request) error {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return err
	}
	if req.Member != s.cfg.Store.ID() || !MovesBack(view.View, req.Member, req.Mode) {
		return s.cfg.Members.Restore(ctx, req.Member, req.By)
	}
	returning, v := evacuatedFrom(view.View, req.Member), newConvoy(view.View, req.Member, req.Mode)
	defer s.reportKills(ctx, view.LastAudit(), returning)
	for _, warning := range explainNewcomers(view.View, req.Member) {
		operations.FromContext(ctx).Notify(api.OperationWarning, warning)
	}
	d := &drain{Service: s, req: req, during: state.MaintenanceRestoring}
	d.list = func(view *state.View, member string) []*state.Instance { return v.inOrder(evacuatedFrom(view, member)) }
	d.plan = func(_ context.Context, now situation, i *state.Instance) step {
		return planReturn(now.view, i, now.member)
	}
	err = d.run(ctx, state.MaintenanceEvacuated, state.ModeMigrate, func([]step) error {
		return s.cfg.Members.Restore(ctx, req.Member, req.By)
	})
	return withReunion(err, s.cfg.Store.Local().View, returning, req.Member)
}

// Run resumes this member's evacuation or restoration whenever a restart or a lost quorum has interrupted it, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	inProgress := func(view *state.View) bool {
		m, ok := view.Member(s.cfg.Store.ID())
		return ok && m.IsMovingInstances()
	}
	for s.cfg.Await(ctx, controller.Members, inProgress) && wait.Sleep(ctx, resumeInterval) {
		if !s.busy.InUse() {
			s.resume(ctx)
		}
	}
}

func (s *Service) resume(ctx context.Context) {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return
	}
	m, ok := view.Member(s.cfg.Store.ID())
	if !ok || !m.IsMovingInstances() || m.Offline || s.busy.InUse() {
		return
	}
	s.cfg.Log.Info("resuming interrupted maintenance", "state", m.Maintenance)
	description := "Evacuating cluster member"
	if m.Maintenance == state.MaintenanceRestoring {
		description = "Restoring cluster member"
	}
	op, err := s.cfg.Operations.Run(description, nil, true, func(ctx context.Context, op *operations.Op) (err error) {
		req := Request{Member: m.ID, Progress: func(text string) { op.SetMetadata(map[string]any{ProgressKey: text}) }}
		if m.Maintenance == state.MaintenanceRestoring {
			return s.Restore(ctx, req)
		}
		req.Mode = m.MaintenanceMode
		_, err = s.Evacuate(ctx, req)
		return err
	})
	if err == nil {
		err = op.Wait(ctx)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, api.ShuttingDown) {
		s.cfg.Log.Warn("resumed maintenance failed", "state", m.Maintenance, "err", err)
	}
}

// ProgressKey is the key of the progress in an operation's metadata.
const ProgressKey = "evacuation_progress"
