package instances

import (
	"context"
	"errors"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// Run reconciles the instances of this member until ctx ends. The containers keep running when it returns.
func (s *Service) Run(ctx context.Context) {
	defer s.close()
	s.runners.enabled.Store(true)
	s.spawn(s.runAutostart)
	s.spawn(s.watchQuorum)
	s.spawn(s.runReplacements)
	s.spawn(s.health.Run)

	scanner := scanner{host: s.host, runners: s.runners}
	var members <-chan struct{} // of the last scan; a later view has another channel if the members have changed
	stopWatching := func() {}
	loop := controller.Loop{Watch: controller.Entities, Wake: s.wake}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		stopWatching()
		full := s.rescan.Swap(false) || pass.View.WatchMembers() != members
		members = pass.View.WatchMembers()

		begun := time.Now()
		// A rescan must see the changes that precede its request, which pass.View may lack.
		optional := scanner.scan(scanner.withDroppedRows(s.cfg.Store.Local()), full)
		pass.Throttle(time.Since(begun))
		if full && !scanner.scanContainers() {
			s.rescan.Store(true)
			pass.RepeatIn(retryInterval)
		}
		if released := s.releaseLeases(ctx, ""); !released {
			pass.RepeatIn(retryInterval)
		}
		stopWatching = optional.Watch(ctx, s.wake.Notify)
		return nil
	})
}

// TriggerReconcile makes Run reconcile all instances. It does not block.
func (s *Service) TriggerReconcile() {
	s.rescan.Store(true)
	s.wake.Notify()
}

// A scanner finds the instances whose desired state has changed, and triggers their runners.
type scanner struct {
	*host
	runners *runnerSet
	// last has the instances that this member owned at the last scan, whose view was lastView.
	last     map[string]revision
	lastView *state.View
}

// A revision differs whenever the desired state of an instance does.
type revision struct {
	row       *state.Instance // rows are immutable
	evacuated bool
	lacksData bool
	config    spec.Digest // only of a running instance
}

// withDroppedRows returns view and, if this member has been removed by force, the instances that it had then.
func (s *scanner) withDroppedRows(view *raftstore.View) *state.View {
	member := s.cfg.Store.ID()
	if _, ok := view.Member(member); ok {
		return view.View
	}
	for id, last := range s.last {
		if last.row.MemberID == member && s.localRow(view.View, id) == nil {
			s.retainRow(s.lastView, last.row)
		}
	}
	return s.withLocalRecords(view).View
}

// scan triggers the changed instances, or all of them. It returns the hot-pluggable devices of the running ones.
func (s *scanner) scan(view *state.View, all bool) spec.HostDevices {
	member, optional := s.cfg.Store.ID(), spec.HostDevices{}
	current := make(map[string]revision, len(s.last))
	mayLackData := view.MayLackData(member) || len(view.ReplacedVolumes()) > 0
	for _, i := range view.InstancesOn(member) {
		now := revision{row: i, evacuated: isEvacuated(view, i), lacksData: mayLackData && view.CheckData(i.ID) != nil}
		if i.Running {
			_, devices := view.Expand(i)
			maps.Copy(optional, spec.OptionalDevices(devices))
			now.config = spec.FullDigestOf(view, i)
		}
		current[i.ID] = now
		if all || now != s.last[i.ID] {
			s.runners.trigger(i.ID)
		}
		if now.evacuated {
			s.forceEvacuation(view, i)
		}
	}
	for id := range s.last {
		if _, owned := current[id]; owned {
			continue
		}
		i, exists := view.Instance(id)
		if op := s.runners.holder(id); exists && view.OwnedByOther(i, member) && op != nil && !op.departed.Load() {
			s.spawn(func(ctx context.Context) { s.preempt(ctx, id) })
		}
		s.runners.triggerExisting(id)
	}
	s.last, s.lastView = current, view
	return optional
}

// scanContainers triggers the containers on the host that this member does not own. It reports whether it could list them.
func (s *scanner) scanContainers() bool {
	ids, err := s.cfg.Runtime.Names()
	if err != nil {
		s.cfg.Log.Warn("cannot list containers; retrying", "err", err)
	}
	for _, id := range ids {
		if _, owned := s.last[id]; !owned {
			s.runners.trigger(id)
		}
	}
	return err == nil
}

// preempt kills a container that has passed to another member during an operation, such as a long copy or shutdown.
// The kill must not wait for that. The runner's own stepKillStale follows when the operation has failed.
func (s *scanner) preempt(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	if _, _, err := s.findOwned(ctx, id); !errors.Is(err, api.NotOwner) {
		return
	}
	if err := s.runners.kill(ctx, id, stopOrder{cause: causeFence}, ""); err != nil {
		s.cfg.Log.Warn("cannot kill a container that another member owns", "id", id, "err", err)
	}
}
