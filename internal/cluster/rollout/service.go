package rollout

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/hooks"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
)

const (
	// storeTimeout limits a read or a proposal.
	storeTimeout = 15 * time.Second
	// pollInterval is the pause between two observations of a step.
	pollInterval = time.Second
)

// Failpoints. Each is named after the step that precedes it.
const (
	PointRecorded = "rollout.recorded" // the local store has the run of a hook, which has not started
	PointDecided  = "rollout.decided"  // a step has ended or failed, and that is not reported yet
)

// A Host runs this host's hooks; *hooks.Host implements it, and documents the methods.
type Host interface {
	Describe() hooks.Machine
	Check(hook string) error
	List() hooks.Listing
	Start(ctx context.Context, run hooks.Run) error
	Result(id string) hooks.Result
	Busy() string
	RebootObstacle(ctx context.Context) string
}

// Records keeps the ID of the last hook that this member has begun; *localstore.Store implements it.
type Records interface {
	HookRun() (string, error)
	SetHookRun(id string) error
}

// Config is what a Service needs. All fields are required.
type Config struct {
	controller.Env
	// Dir has the packages, and the backups from before upgrades. It is created when it is needed.
	Dir        string
	Host       Host
	Records    Records
	Evacuation *evacuation.Service
	Operations *operations.Registry
	Peer       peer.Transports
	// Diagnose is the doctor's diagnosis, and Backup writes a backup of the cluster state.
	Diagnose func(context.Context, *raftstore.View) api.Diagnosis
	Backup   func(context.Context, io.Writer) error
	// States returns the states of this member's instances by ID.
	States func(context.Context) map[string]api.InstanceState
	// CheckHost returns the latest result of the doctor's checks of this host.
	CheckHost func() *api.MemberHost
	// CheckPools fails while a storage pool of this member is not mounted.
	CheckPools func(context.Context) error
	// FirstRounds returns a number that grows while this member sends the first round of a replica.
	FirstRounds func() uint64
	// Stopping reports whether the daemon is shutting down, and HostStopping whether its host is.
	Stopping, HostStopping func() bool
}

// A Service carries out this member's part of rollouts. Its methods may be called from any goroutine.
type Service struct {
	cfg Config
	// uploads has the packages that this daemon has received from clients, by ID.
	uploads  lock.Map[api.RolloutPackage]
	uploaded controller.Signal
	// inspections has one place, because the decompressor of a package may take compression.MaxMemory.
	inspections *allowance.Limiter
	// wait belongs to the goroutine of takeTurns.
	wait workWait
}

// New returns a Service. No rollout proceeds on this member until Run is called.
func New(cfg Config) *Service {
	inspections := &allowance.Limiter{PerOwner: 1, Work: "uploads of packages"}
	return &Service{cfg: cfg, uploaded: controller.NewSignal(), inspections: inspections}
}

// Run performs this member's steps, and deletes its unused packages, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { s.collectPackages(ctx) })
	s.takeTurns(ctx)
}

// Lead performs the leader's steps, and starts scheduled reboots, until ctx ends. That must be when this member stops leading.
func (s *Service) Lead(ctx context.Context) {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { s.followSchedule(ctx) })
	s.supervise(ctx)
}

// Control pauses, resumes, cancels or finishes the rollout, or skips a member. It blocks until the request is committed.
func (s *Service) Control(ctx context.Context, view *state.View, post api.RolloutStatePost, by *api.EventRequestor) error {
	actions := []string{api.RolloutPause, api.RolloutResume, api.RolloutSkip, api.RolloutCancel, api.RolloutFinish}
	switch {
	case !slices.Contains(actions, post.Action):
		return api.Errorf(api.BadRequest, "Unknown action %q", post.Action).WithHint("use pause, resume, skip, cancel or finish")
	case (post.Member != "") != (post.Action == api.RolloutSkip):
		return api.Errorf(api.BadRequest, "The action skip needs a member, and no other action takes one")
	case len(post.Ignore) > 0 && post.Action != api.RolloutResume:
		return api.Errorf(api.BadRequest, "Only the action resume takes findings to ignore")
	}
	ignore, err := parseCodes(post.Ignore)
	if err != nil {
		return err
	}
	body := state.RolloutControl{Action: post.Action, Ignore: ignore}
	if post.Member != "" {
		m, err := view.FindMember(post.Member)
		if err != nil {
			return err
		}
		body.Member = m.ID
	}
	if _, exists := view.Rollout(); !exists {
		return state.ErrNoRollout()
	}
	return s.cfg.Propose(ctx, state.KindRolloutControl, body, by)
}

// parseCodes returns the distinct codes of findings in a list.
func parseCodes(codes []string) ([]string, error) {
	known := findings.Codes()
	for _, code := range codes {
		if !slices.Contains(known, findings.Code(code)) {
			return nil, api.Errorf(api.BadRequest, "Unknown finding %q", code).WithHint("use a code that incus cluster doctor prints")
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(codes))), nil
}

// A report is a state.RolloutReport without its rollout and attempt. The zero value reports nothing.
type report = state.RolloutReport

func done() report             { return report{Outcome: state.StepDone} }
func waits(text string) report { return report{Outcome: state.StepWaits, Text: text} }

// failed returns the report of a failure whose remedy is followed by a resumption.
func failed(reason, remedy string) report {
	return report{Outcome: state.StepFailed, Text: reason, Hint: remedy + "; then: incus cluster rollout resume"}
}

// submit proposes a report on the step in r, unless the row says the same already. A report that comes too late is dropped.
func (s *Service) submit(ctx context.Context, r *state.Rollout, rep report) error {
	isWaiting := rep.Outcome == state.StepWaits || rep.Outcome == state.StepProgresses
	isKnown := rep.Outcome == state.StepWaits && state.TruncateReason(rep.Text) == r.Waiting && rep.Hook == nil
	if rep.Outcome == "" || isKnown || rep.Outcome == state.StepFailed && r.Failure != "" {
		return nil
	}
	if !isWaiting {
		if err := s.cfg.Failpoint.At(PointDecided); err != nil {
			return err
		}
	}
	rep.ID, rep.Attempt = r.ID, r.Attempt
	err := s.cfg.ProposeWithin(ctx, storeTimeout, state.KindRolloutReport, rep, nil)
	if errors.Is(err, api.Conflict) {
		return nil
	}
	if err == nil && !isWaiting {
		member := s.cfg.Store.Local().MemberName(r.Turn().Member)
		s.cfg.Log.Info("rollout step ended", "step", r.Step, "member", member, "outcome", rep.Outcome, "reason", rep.Text)
	}
	return err
}
