package instances

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/state"
)

// defaultShutdownTimeout is the default of boot.host_shutdown_timeout.
const defaultShutdownTimeout = 30 * time.Second

func shutdownTimeout(config map[string]string) time.Duration {
	return seconds(config["boot.host_shutdown_timeout"], defaultShutdownTimeout)
}

// halt stops a container that is to run again later. It kills the container after its timeout, or at once if action is
// "force-stop".
func (h *host) halt(ctx context.Context, op *operation, id string, config map[string]string, action string) error {
	if err := h.cfg.Runtime.RunAgain(id, true); err != nil { // it must stop all the same
		h.cfg.Log.Warn("cannot record that a container is to run again", "id", id, "err", err)
	}
	if action == "force-stop" || h.shutDown(ctx, op, id, shutdownTimeout(config)) != nil {
		return h.kill(context.WithoutCancel(ctx), id)
	}
	return nil
}

// Shutdown stops all containers of this member for a shutdown of the host, in descending order of boot.stop.priority. They
// start again with the next daemon; this one starts nothing more. When ctx ends, the remaining containers are killed.
// progress is told which instances are still stopping.
func (s *Service) Shutdown(ctx context.Context, progress func(text string)) {
	s.shuttingDown.Store(true)
	view := s.localView()
	if !view.Loaded() {
		return
	}
	groups := map[int][]*state.Instance{}
	for _, i := range s.hosted(view.View) {
		config, _ := view.Expand(i)
		priority, _ := strconv.Atoi(config["boot.stop.priority"])
		groups[priority] = append(groups[priority], i)
	}
	for _, priority := range slices.Backward(slices.Sorted(maps.Keys(groups))) {
		s.shutdownGroup(ctx, view.View, groups[priority], progress)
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
			if err := s.shutdownInstance(ctx, view, i); err != nil {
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
func (s *Service) shutdownInstance(ctx context.Context, view *state.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	waiting, cancel := context.WithTimeout(ctx, shutdownTimeout(config))
	defer cancel()
	op := newOperation(opStop)
	if r, holder, _ := s.runners.lock(waiting, i.ID, op, func(holder *operation) bool { return !holder.halting.Load() }); holder == op {
		defer s.runners.release(r, nil)
	}
	if err := s.halt(ctx, op, i.ID, config, config["boot.host_shutdown_action"]); err != nil {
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
