package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/host/storage/link"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// ReadinessEndpoint asks a member for the result of Service.Obstacle.
var ReadinessEndpoint = peer.Post[ReadinessCall, string]("/internal/replication/readiness")

const (
	// readinessInterval is the time between two checks of the host, and readinessPause the least time after a change.
	readinessInterval = 3 * time.Second
	readinessPause    = 200 * time.Millisecond
	// checkTimeout bounds the wait for a pool's free space. A disk that takes longer is slow, which is no obstacle.
	checkTimeout = 500 * time.Millisecond
	// hangTimeout is when a check of the free space that has not returned becomes an obstacle.
	hangTimeout = 30 * time.Second
	// spaceValidity is how long a measurement of space or memory is reused.
	spaceValidity = time.Second
	// maxReadinessBatch bounds the instances in one report.
	maxReadinessBatch = 256
	// askTimeout bounds a ReadinessCall.
	askTimeout = 5 * time.Second
	// failureMemory is how long the failure of a round counts against its receiver, besides the time that the next round needs
	// to begin and to fail in the same way. It exceeds maxRetryDelay.
	failureMemory = 3 * time.Minute
)

// A ReadinessCall asks a member whether it could start an instance. The answer is the obstacle, or "".
type ReadinessCall struct {
	Instance string `json:"instance"`
}

// A roundFailure describes the latest rounds of an instance that have failed on this member as their receiver.
type roundFailure struct {
	// confirmed is false after a single failure that may have been an accident, if the next round follows soon.
	confirmed bool
	reason    string
	until     time.Time
}

// A hostCheck examines this host for the instances of one view.
type hostCheck struct {
	*Service
	view *state.View
	// held has the replications that this member holds or receives.
	held  []*state.Replication
	begun time.Time
	// memory is measured at its first use.
	memory func() memoryPlan
}

// hostCheck returns the check for a view, which the instances of one takeover share.
func (s *Service) hostCheck(view *state.View) *hostCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.check; c != nil && c.view == view && time.Since(c.begun) < spaceValidity {
		return c
	}
	member := s.cfg.Store.ID()
	held := slices.DeleteFunc(view.ReplicationsOn(member), func(r *state.Replication) bool { return r.Owner == member })
	c := &hostCheck{Service: s, view: view, held: held, begun: time.Now()}
	c.memory = sync.OnceValue(c.planMemory)
	s.check = c
	return c
}

// Obstacle returns why this host could not start another member's instance now; "" if it could. It adds to what
// state.View.HolderObstacle shows, and is the source of the reports that this includes.
func (s *Service) Obstacle(ctx context.Context, view *state.View, r *state.Replication) string {
	return s.hostCheck(view).obstacle(ctx, r)
}

func (c *hostCheck) obstacle(ctx context.Context, r *state.Replication) string {
	if obstacle := c.storageObstacle(ctx, r); obstacle != "" {
		return obstacle
	}
	if err := c.instances.CheckTakeover(c.view, r.Instance); err != nil {
		return api.AsError(err).Message
	}
	if obstacle := c.cfg.LANObstacle(c.view, r); obstacle != "" {
		return obstacle
	}
	return c.memoryObstacle(r)
}

func (c *hostCheck) storageObstacle(ctx context.Context, r *state.Replication) string {
	if pool, _ := c.view.UnavailablePool(r, c.cfg.Store.ID()); pool != "" {
		return fmt.Sprintf("storage pool %q is unavailable", pool)
	}
	for _, v := range r.Volumes {
		// The probe of the pool reports other errors.
		if err := c.checkPool(ctx, v.Pool); errors.Is(err, api.DiskFull) || errors.Is(err, api.Timeout) {
			return api.AsError(err).Message
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Without the owner no round could clear the failures, so the other checks decide.
	if f := c.failures[r.Instance]; f.confirmed && time.Now().Before(f.until) && isOnline(c.view, r.Owner) {
		return "it cannot store the rounds: " + f.reason
	}
	return ""
}

// A spaceCheck is a call of Storage.CheckSpace. Until done is closed, err is the result of the previous one.
type spaceCheck struct {
	begun time.Time
	done  chan struct{}
	err   error
}

// checkPool returns a recent result of Storage.CheckSpace. A check of a pool whose disk hangs may never return, so at most one
// is in progress, and after checkTimeout the previous result counts.
func (s *Service) checkPool(ctx context.Context, name string) error {
	pool, err := s.cfg.Pool(name)
	if err != nil {
		return err
	}
	check := s.beginSpaceCheck(ctx, pool)
	ctx, cancel := context.WithDeadline(ctx, check.begun.Add(checkTimeout))
	defer cancel()
	select {
	case <-check.done:
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(check.begun) >= hangTimeout { // one that has ended would have been replaced
		return api.Errorf(api.Timeout, "storage pool %q has not reported its free space for %s", name, hangTimeout)
	}
	return check.err
}

// beginSpaceCheck returns the latest check of a pool, which is a new one unless another is in progress or has just begun.
func (s *Service) beginSpaceCheck(ctx context.Context, pool storage.Pool) *spaceCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	check := &spaceCheck{begun: time.Now(), done: make(chan struct{})}
	if last := s.space[pool.Name]; last != nil {
		if !wait.IsClosed(last.done) || time.Since(last.begun) < spaceValidity {
			return last
		}
		check.err = last.err
	}
	s.space[pool.Name] = check
	go func() {
		defer close(check.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err := s.cfg.Storage.CheckSpace(ctx, pool)
		s.mu.Lock()
		defer s.mu.Unlock()
		check.err = err
	}()
	return check
}

// A memoryPlan divides the available memory among the protected containers of each owner, whose failure would bring them all here.
type memoryPlan struct {
	// available is in bytes. taken has the sum of those that fit, by owner ID, and fits has each one's result, by instance ID.
	available int64
	taken     map[string]int64
	fits      map[string]bool
}

func (c *hostCheck) planMemory() memoryPlan {
	plan := memoryPlan{available: math.MaxInt64, taken: map[string]int64{}, fits: map[string]bool{}}
	if memory, err := c.cfg.Memory(); err == nil && memory.Total > 0 {
		plan.available = int64(memory.Total) - int64(memory.Used)
	}
	for _, r := range c.held {
		if i, _ := c.view.Instance(r.Instance); !r.Protection.Auto || r.Last == nil || !i.Running {
			continue
		}
		plan.fits[r.Instance] = plan.hasRoomFor(r)
		if plan.fits[r.Instance] {
			plan.taken[r.Owner] += r.Last.Memory
		}
	}
	return plan
}

// hasRoomFor compares what is left with what a container used at its last round.
func (p memoryPlan) hasRoomFor(r *state.Replication) bool {
	return r.Last == nil || r.Last.Memory <= p.available-p.taken[r.Owner]
}

func (c *hostCheck) memoryObstacle(r *state.Replication) string {
	plan := c.memory()
	if fits, planned := plan.fits[r.Instance]; fits || !planned && plan.hasRoomFor(r) {
		return ""
	}
	return "it lacks the memory that the container uses"
}

// recordReceived remembers whether a round has failed for a cause on this member.
func (s *Service) recordReceived(ctx context.Context, instance string, err error, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.failures, func(_ string, f roundFailure) bool { return !time.Now().Before(f.until) })
	switch {
	case err == nil:
		delete(s.failures, instance)
	case ctx.Err() == nil && !link.IsPeerFailure(err):
		_, isRepeated := s.failures[instance]
		s.failures[instance] = roundFailure{
			confirmed: isRepeated || fullDelay(err, took) > maxRetryDelay, reason: api.AsError(err).Message,
			until: time.Now().Add(failureMemory + fullDelay(err, took) + took),
		}
	}
}

// watchReadiness reports the changes of this member's readiness for the replicas that it holds or receives, until ctx ends.
func (s *Service) watchReadiness(ctx context.Context) {
	loop := controller.Loop{
		Watch: controller.Entities, Failure: "cannot report the readiness for takeovers; retrying", Level: slog.LevelDebug,
	}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		begun := time.Now()
		check := s.hostCheck(pass.View.View)
		if len(check.held) == 0 {
			return nil
		}
		pass.RepeatIn(readinessInterval)
		err := check.reportChanges(ctx)
		pass.Pause(max(readinessPause, min(20*time.Since(begun), 5*readinessInterval))) // a twentieth of a CPU at most
		return err
	})
}

// reportChanges checks the storage for all replicas, and everything else for those with automatic failover.
func (c *hostCheck) reportChanges(ctx context.Context) error {
	member, changed := c.cfg.Store.ID(), map[string]string{}
	for _, r := range c.held {
		examine := c.storageObstacle
		if r.Protection.Auto {
			examine = c.obstacle
		}
		obstacle := state.TruncateReason(examine(ctx, r))
		reported, known := r.Obstacles[member]
		if obstacle != reported || !known && r.Protection.Auto {
			changed[r.Instance] = obstacle
		}
		if len(changed) == maxReadinessBatch {
			break
		}
	}
	if len(changed) == 0 {
		return nil
	}
	return c.cfg.ProposeWithin(ctx, askTimeout, state.KindReplicaReadiness, state.ReplicaReadiness{Member: member, Obstacles: changed}, nil)
}

// askObstacle returns why a member could not start an instance now; "" if it could.
func (s *Service) askObstacle(ctx context.Context, view *state.View, r *state.Replication, m *state.Member) (obstacle string, err error) {
	if m.ID == s.cfg.Store.ID() {
		return s.Obstacle(ctx, view, r), nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return ReadinessEndpoint.Call(ctx, s.cfg.Peer, m, ReadinessCall{Instance: r.Instance})
}

// CheckReady refuses a manual takeover after which the container would lack a volume or, if it should run, would not start.
func (s *Service) CheckReady(ctx context.Context, view *state.View, r *state.Replication) error {
	i, _ := view.Instance(r.Instance)
	obstacle := view.MissingVolume(r)
	if view.CheckHolderLinked(r, r.Holder) != nil && obstacle == "" && i.Running {
		obstacle = state.NoLinks
	}
	if holder, ok := view.Member(r.Holder); ok && obstacle == "" && i.Running {
		var err error
		if obstacle, err = s.askObstacle(ctx, view, r, holder); err != nil {
			return fmt.Errorf("ask the holder of the replica: %w", err)
		}
	}
	if obstacle == "" {
		return nil
	}
	return api.Errorf(api.Conflict, "Member %q is not ready to take over instance %q: %s", view.MemberName(r.Holder), i.Name, obstacle).
		WithDetail(api.HolderNotReady).
		WithHint("fix that, or take over anyway: incus replica promote %s --project %s --skip-readiness", i.Name, i.Project)
}
