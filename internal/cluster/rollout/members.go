package rollout

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/host/hooks"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// The calls by which a member tells another one about its host and its containers.
var (
	HostEndpoint   = peer.Get[HostReport]("/internal/cluster/rollout/host")
	StatusEndpoint = peer.Get[Status]("/internal/cluster/rollout/status")
)

const (
	// answerTimeout limits a call that needs no work, and catchUpTimeout the linearizable read that shows that a member is not behind.
	answerTimeout  = 3 * time.Second
	catchUpTimeout = 3 * time.Second
	// statusTimeout limits StatusEndpoint, which inspects each container.
	statusTimeout = 15 * time.Second
)

// A HostReport says whether a member can take its turn.
type HostReport struct {
	hooks.Machine
	// Unusable has why the hooks of an action cannot run, by action.
	Unusable map[string]*api.Error `json:"unusable,omitempty"`
	// PackageSpace is the room for a package in the state directory, in bytes; -1 if it is unknown.
	PackageSpace int64 `json:"package_space"`
	// Listing has the files in the directory of the hooks, and Work describes the running work. Release 0.5.0 sends neither.
	hooks.Listing
	Work string `json:"work,omitempty"`
}

// DescribeHost serves HostEndpoint.
func (s *Service) DescribeHost() HostReport {
	host := HostReport{Machine: s.cfg.Host.Describe(), Unusable: map[string]*api.Error{}, PackageSpace: s.packageSpace()}
	host.Listing, host.Work = s.cfg.Host.List(), describeWork(s.runningWork())
	for _, action := range []string{api.RolloutReboot, api.RolloutUpgrade} {
		if err := s.checkHooks(action); err != nil {
			host.Unusable[action] = api.AsError(err)
		}
	}
	return host
}

func (s *Service) packageSpace() int64 {
	space, err := durable.SpaceOf(filepath.Dir(s.cfg.Dir))
	if err != nil || space.Total == 0 {
		return -1
	}
	return max(space.Free-space.Headroom(), 0)
}

// hooksOf has the hooks of each action, in the order in which they run.
var hooksOf = map[string][]string{api.RolloutReboot: {hooks.BeforeReboot, hooks.Reboot}, api.RolloutUpgrade: {hooks.Upgrade}}

// checkHooks returns why this host cannot run the hooks of an action.
func (s *Service) checkHooks(action string) error {
	if action == api.RolloutUpgrade {
		return s.cfg.Host.Check(hooks.Upgrade)
	}
	if err := s.cfg.Host.Check(hooks.BeforeReboot); err != nil && !errors.Is(err, hooks.ErrAbsent) {
		return err
	}
	return s.cfg.Host.Check(hooks.Reboot)
}

// hosts returns the reports of the members that answer, by ID.
func (s *Service) hosts(ctx context.Context, members []*state.Member) map[string]HostReport {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	local := func() (HostReport, error) { return s.DescribeHost(), nil }
	reports := map[string]HostReport{}
	for _, result := range HostEndpoint.CallEach(ctx, s.cfg.Peer, members, peer.None{}, s.cfg.Store.ID(), local) {
		if result.Err == nil {
			reports[result.Member.ID] = result.Value
		}
	}
	return reports
}

// PendingReboots returns why each member's host needs a reboot, by name; "" if it needs none. It omits members that do not answer.
func (s *Service) PendingReboots(ctx context.Context, view *state.View) map[string]string {
	reasons := map[string]string{}
	for id, host := range s.hosts(ctx, view.Members()) {
		reasons[view.MemberName(id)] = host.PendingReboot
	}
	return reasons
}

// A Status is what a member observes once it has caught up with the leader.
type Status struct {
	// Build is the version of the daemon.
	Build string `json:"build"`
	// Containers has the containers that run or are frozen, by instance ID.
	Containers map[string]Container `json:"containers,omitempty"`
	// FirstRounds is the result of Config.FirstRounds.
	FirstRounds uint64 `json:"first_rounds,omitempty"`
	// Host is the result of Config.CheckHost.
	Host *api.MemberHost `json:"host,omitempty"`
	// RunsHook says that a hook has not ended, so the member may go down at any moment.
	RunsHook bool `json:"runs_hook,omitempty"`
}

// A Container is a part of an api.InstanceState. Health is empty without a health check.
type Container struct {
	PID    int64  `json:"pid"`
	Health string `json:"health,omitempty"`
	// InTransition says that the container is starting or stopping. It then has no PID.
	InTransition bool `json:"in_transition,omitempty"`
}

// Status serves StatusEndpoint. It fails unless this member follows a leader that has a quorum.
func (s *Service) Status(ctx context.Context) (Status, error) {
	if s.cfg.Stopping() {
		return Status{}, api.ShuttingDown
	}
	if _, err := s.cfg.ReadWithin(ctx, catchUpTimeout); err != nil {
		return Status{}, err
	}
	status := Status{
		Build: s.cfg.Host.Describe().Build, Containers: map[string]Container{}, FirstRounds: s.cfg.FirstRounds(),
		Host: s.cfg.CheckHost(), RunsHook: s.cfg.Host.Busy() != "",
	}
	for id, now := range s.cfg.States(ctx) {
		if now.StatusCode == api.Stopped || now.StatusCode == api.ErrorStatus {
			continue
		}
		c := Container{PID: now.PID, InTransition: instances.InTransition(now.StatusCode)}
		if now.Health != nil {
			c.Health = now.Health.Status
		}
		status.Containers[id] = c
	}
	return status, ctx.Err()
}

// A survey has the answers of all members to StatusEndpoint.
type survey struct {
	// statuses and silent are by member ID. silent has the errors.
	statuses map[string]Status
	silent   map[string]error
}

func (s *Service) survey(ctx context.Context, view *state.View) survey {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	local := func() (Status, error) { return s.Status(ctx) }
	sv := survey{statuses: map[string]Status{}, silent: map[string]error{}}
	for _, result := range StatusEndpoint.CallEach(ctx, s.cfg.Peer, view.Members(), peer.None{}, s.cfg.Store.ID(), local) {
		if result.Err == nil {
			sv.statuses[result.Member.ID] = result.Value
		} else {
			sv.silent[result.Member.ID] = result.Err
		}
	}
	return sv
}

func (sv survey) answers(member string) bool {
	_, ok := sv.statuses[member]
	return ok
}

// staysUp reports whether a member answers, and no hook is about to take it down.
func (sv survey) staysUp(member string) bool {
	return sv.answers(member) && !sv.statuses[member].RunsHook
}

// container returns the container of an instance if it runs on the instance's member.
func (sv survey) container(i *state.Instance) (c Container, runs bool) {
	c, runs = sv.statuses[i.MemberID].Containers[i.ID]
	return c, runs
}

// firstRounds returns a number that changes while a member sends the first round of a replica.
func (sv survey) firstRounds() (sum uint64) {
	for _, status := range sv.statuses {
		sum += status.FirstRounds
	}
	return sum
}
