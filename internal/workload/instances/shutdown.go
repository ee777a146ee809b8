package instances

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// Shutdown stops all containers of this member for a shutdown of the host, in descending order of boot.stop.priority. They
// start again with the next daemon, as after a boot; this one starts nothing more. When ctx ends, the remaining containers are killed.
// progress is told which instances are still stopping, and which are killed. It is called from several goroutines.
func (s *Service) Shutdown(ctx context.Context, progress func(text string)) {
	s.shuttingDown.Store(true)
	view := s.localView()
	if !view.Loaded() {
		return
	}
	all := s.hosted(view.View)
	apart := map[string]bool{}
	for _, i := range all {
		apart[i.Project] = apart[i.Project] || couldDelayOthers(view.View, i)
	}
	sequences := map[string][]*state.Instance{}
	for _, i := range all {
		key := ""
		if apart[i.Project] {
			key = i.Project
		}
		sequences[key] = append(sequences[key], i)
	}
	var stopping sync.WaitGroup
	for _, sequence := range sequences {
		stopping.Go(func() { s.shutdownInOrder(ctx, view.View, sequence, progress) })
	}
	stopping.Wait()
	s.setBooted(true)
}

// couldDelayOthers reports whether a tenant has given a container a long timeout. Its project then shuts down beside the others, or it
// could use up the time that the host allows for all.
func couldDelayOthers(view *state.View, i *state.Instance) bool {
	p, ok := view.Project(i.Project)
	if !ok || !view.IsRestricted(i.Project) || p.Config["restricted.containers.lowlevel"] == "allow" {
		return false
	}
	config, _ := view.Expand(i)
	return stopOrder{cause: causeHostShutdown}.rule(config).timeout > defaultShutdownTimeout
}

func (s *Service) shutdownInOrder(ctx context.Context, view *state.View, all []*state.Instance, progress func(text string)) {
	groups := map[int][]*state.Instance{}
	for _, i := range all {
		config, _ := view.Expand(i)
		priority, _ := strconv.Atoi(config["boot.stop.priority"])
		groups[priority] = append(groups[priority], i)
	}
	for _, priority := range slices.Backward(slices.Sorted(maps.Keys(groups))) {
		s.shutdownGroup(ctx, view, groups[priority], progress)
	}
}

// hosted returns the instances of this member, and a row without configuration for every other container on the host.
func (s *Service) hosted(view *state.View) []*state.Instance {
	all := view.InstancesOn(s.cfg.Store.ID())
	ids, err := s.cfg.Runtime.Names()
	if err != nil {
		s.cfg.Log.Warn("cannot list containers", "err", err)
	}
	for _, id := range ids {
		if i, known := view.Instance(id); !known || i.MemberID != s.cfg.Store.ID() {
			all = append(all, &state.Instance{ID: id, Name: id, Project: "default"})
		}
	}
	return all
}

// shutdownGroup stops several containers in parallel.
func (s *Service) shutdownGroup(ctx context.Context, view *state.View, group []*state.Instance, progress func(text string)) {
	var stopping []*state.Instance
	done := make(chan *state.Instance)
	for _, i := range group {
		idle := s.runners.holder(i.ID) == nil // before the status, or a start could end in between
		if status, err := s.status(i.ID); idle && err == nil && status == api.Stopped {
			continue
		}
		stopping = append(stopping, i)
		go func() {
			if err := s.shutdownInstance(ctx, view, i, progress); err != nil {
				s.cfg.Log.Error("cannot stop an instance for the host's shutdown", "instance", i.Name, "project", i.Project, "err", err)
			}
			done <- i
		}()
	}
	for len(stopping) > 0 {
		progress("Stopping " + Summarize(stopping))
		n := slices.Index(stopping, <-done)
		stopping = slices.Delete(stopping, n, n+1)
	}
}

// shutdownInstance stops a container, with or without its lock. It waits for an operation such as a start, but no longer
// than the instance's timeout, and not for one that is already shutting the container down.
func (s *Service) shutdownInstance(ctx context.Context, view *state.View, i *state.Instance, onKill func(string)) error {
	config, _ := view.Expand(i)
	order := stopOrder{cause: causeHostShutdown, onKill: onKill}
	waiting, cancel := context.WithTimeout(ctx, order.rule(config).timeout)
	defer cancel()
	op := newOperation(opStop)
	if r, holder, _ := s.runners.lock(waiting, i.ID, op, func(holder *operation) bool { return !holder.halting.Load() }); holder == op {
		defer s.runners.release(r, nil)
	}
	order.action = config["boot.host_shutdown_action"]
	err := s.runners.halt(ctx, op, i, config, order)
	if err != nil && ctx.Err() != nil {
		err = s.runners.kill(context.WithoutCancel(ctx), i.ID, order, "the daemon cannot wait any longer")
	}
	if err != nil {
		return err
	}
	ctx, cancel = cleanupContext(ctx)
	defer cancel()
	return s.cfg.NICs.Unplug(ctx, i.ID, "")
}

// Summarize names instances in a text of bounded length.
func Summarize(all []*state.Instance) string {
	const most = 5
	names := collect.Map(all[:min(len(all), most)], func(i *state.Instance) string { return fmt.Sprintf("%q in project %q", i.Name, i.Project) })
	if len(all) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d others", strings.Join(names, ", "), len(all)-most)
}
