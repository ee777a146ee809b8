package instances

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// haltingTime is how long a container has to halt when its machine goes down or its member is evacuated, unless it says
// otherwise.
const haltingTime = 30 * time.Second

// A leave is how a container is stopped that is to run again later.
type leave struct {
	force bool
	time  time.Duration
}

func leaveOf(config map[string]string, action string) leave {
	return leave{force: action == "force-stop", time: seconds(config["boot.host_shutdown_timeout"], haltingTime)}
}

// halt stops a container: by asking it, if there is time for that, and else by force.
func (s *Service) halt(ctx context.Context, id string, how leave) error {
	asking, cancel := context.WithTimeout(ctx, how.time)
	defer cancel()
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), how.time+removeTime)
	defer cancel()
	if err := s.cfg.Runtime.RunAgain(id, true); err != nil { // it stops all the same
		s.cfg.Log.Warn("note that a container is to run again", "instance", id, "err", err)
	}
	if how.force || s.cfg.Runtime.Stop(asking, id) != nil {
		if err := s.cfg.Runtime.Kill(after, id); err != nil {
			return err
		}
	}
	return s.unplug(after, id, "")
}

// rest stops an instance while its member is evacuated. Its row says on that it is to run, so it is started afterwards.
func (s *Service) rest(ctx context.Context, view *raftstore.View, i *state.Instance) error {
	end, err := s.begin(i.ID, "evacuate")
	if err != nil {
		s.later()
		return nil
	}
	defer end()
	s.mu.Lock()
	r := s.runOf(i.ID)
	r.seen, r.rests = false, true
	s.mu.Unlock()
	config, _ := view.Expand(i)
	action := config["cluster.evacuate"]
	if m, ok := view.Member(i.MemberID); ok {
		action = cmp.Or(m.MaintenanceMode, action)
	}
	return s.halt(ctx, nameOf(i), leaveOf(config, action))
}

// RestTime is how long it may take until the instances of a member have stopped after it is evacuated.
func RestTime(view *raftstore.View, member string) time.Duration {
	longest := haltingTime
	for _, i := range view.InstancesOn(member) {
		config, _ := view.Expand(i)
		longest = max(longest, leaveOf(config, "").time)
	}
	return longest + 2*retryTime
}

// Unmoved counts the instances that run on a member, and that an evacuation with that mode would move if it could.
func Unmoved(view *raftstore.View, member, mode string) (n int) {
	for _, i := range view.InstancesOn(member) {
		config, _ := view.Expand(i)
		action := config["cluster.evacuate"]
		if mode != "" && mode != "auto" {
			action = mode
		}
		if i.Running && !slices.Contains([]string{"stop", "force-stop", "stateful-stop"}, action) {
			n++
		}
	}
	return n
}

func (s *Service) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// Shutdown stops all containers of this member, because its machine goes down: those with the highest boot.stop.priority
// first. They run again when the daemon starts. Nothing is started any more. If ctx ends, what still runs is killed.
//
// waiting is told which instances are waited for, each time that this changes.
func (s *Service) Shutdown(ctx context.Context, waiting func(text string)) {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	view := s.cfg.Store.Local()
	if view == nil {
		return
	}
	groups := map[int][]*state.Instance{}
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		config, _ := view.Expand(i)
		priority, _ := strconv.Atoi(config["boot.stop.priority"])
		groups[priority] = append(groups[priority], i)
	}
	for _, priority := range slices.Backward(slices.Sorted(maps.Keys(groups))) {
		s.shutAll(ctx, view, groups[priority], waiting)
	}
}

// Few names some instances in a text that does not grow with their number.
func Few(names []string) string {
	const most = 5
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d others", strings.Join(names[:most], ", "), len(names)-most)
}

// shutAll stops the containers of some instances at the same time.
func (s *Service) shutAll(ctx context.Context, view *raftstore.View, group []*state.Instance, waiting func(text string)) {
	var mu sync.Mutex
	var left []string
	tell := func(change func(name string) []string, i *state.Instance) {
		mu.Lock()
		defer mu.Unlock()
		left = change(fmt.Sprintf("%q in project %q", i.Name, i.Project))
		if len(left) > 0 {
			waiting("Stopping " + Few(left))
		}
	}
	var all sync.WaitGroup
	for _, i := range group {
		if now, err := s.cfg.Runtime.State(nameOf(i)); err == nil && now.Status == api.Stopped && !s.isBusy(i.ID) {
			continue
		}
		tell(func(name string) []string { return append(left, name) }, i)
		all.Go(func() {
			if err := s.shut(ctx, view, i); err != nil {
				s.cfg.Log.Error("an instance still runs while its machine goes down", "instance", i.Name, "project", i.Project, "err", err)
			}
			tell(func(name string) []string { return slices.DeleteFunc(left, func(n string) bool { return n == name }) }, i)
		})
	}
	all.Wait()
}

// shut stops a container, whatever else is being done to its instance. Only a start, or what else may end soon, is waited for.
func (s *Service) shut(ctx context.Context, view *raftstore.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	how := leaveOf(config, config["boot.host_shutdown_action"])
	limit, cancel := context.WithTimeout(ctx, how.time)
	defer cancel()
	for limit.Err() == nil {
		a, mine := s.take(i.ID, "stop")
		if mine {
			defer s.finish(i.ID, a, nil)
			break
		}
		if s.isHalting(a) {
			break
		}
		_ = a.wait(limit)
	}
	return s.halt(ctx, nameOf(i), how)
}

func (s *Service) isHalting(a *action) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return a.halting
}
