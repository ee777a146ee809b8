package instances

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/state"
)

// runAutostart starts the instances whose plan is stepStart: after the host has booted, an evacuation has ended or a start
// was interrupted. Its first linearizable read also releases the runners' steps that need a quorum.
func (s *Service) runAutostart(ctx context.Context) {
	for ctx.Err() == nil {
		view, err := s.cfg.Store.Read(ctx)
		if err != nil {
			s.cfg.Log.Debug("autostart is waiting for a quorum", "err", err)
			sleep(ctx, retryInterval)
			continue
		}
		if !s.runners.synced.Swap(true) {
			s.TriggerReconcile()
		}
		s.autostartAll(ctx, view.View)
		select {
		case <-s.runners.startDue:
		case <-ctx.Done():
		}
	}
}

// autostartAll starts the instances without priority and delay in parallel, and then the others in order.
func (s *Service) autostartAll(ctx context.Context, view *state.View) {
	var ordered []bootEntry
	var group errgroup.Group
	group.SetLimit(parallelism)
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		if d := desiredState(view, i, i.MemberID); !d.running && !d.alwaysStart {
			continue
		}
		if entry := bootEntryOf(view, i); entry.priority != 0 || entry.delay != 0 {
			ordered = append(ordered, entry)
			continue
		}
		group.Go(func() error {
			s.autostart(ctx, i.ID)
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	slices.SortFunc(ordered, func(a, b bootEntry) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.name, b.name))
	})
	for _, entry := range ordered {
		if s.autostart(ctx, entry.id) {
			sleep(ctx, entry.delay)
		}
	}
}

// A bootEntry is an instance's place in the start order.
type bootEntry struct {
	id, name string
	priority int
	delay    time.Duration // before the next instance starts
}

func bootEntryOf(view *state.View, i *state.Instance) bootEntry {
	config, _ := view.Expand(i)
	priority, _ := strconv.Atoi(config["boot.autostart.priority"])
	return bootEntry{i.ID, i.Name, priority, seconds(config["boot.autostart.delay"], 0)}
}

// seconds parses a number of seconds, or returns fallback.
func seconds(text string, fallback time.Duration) time.Duration {
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return fallback
	}
	return time.Duration(n) * time.Second
}

// autostart starts an instance if its plan says so, with retries, and reports whether it has.
func (s *Service) autostart(ctx context.Context, id string) (started bool) {
	for ctx.Err() == nil {
		if status, err := s.status(id); err == nil && isActive(status) {
			return false
		}
		var retry bool
		// This fails only during a request, whose end triggers a reconciliation.
		_ = s.runners.do(ctx, id, opAutostart, func(r *runner) error {
			started, retry = r.autostart(ctx)
			return nil
		})
		if !retry {
			break
		}
		sleep(ctx, retryInterval)
	}
	return started
}

// autostart makes one attempt. After the last one it records the failure, which raises a warning; the instance then waits
// for a request, a restart of the daemon or the end of an evacuation.
func (r *runner) autostart(ctx context.Context) (started, retry bool) {
	next, err := r.converge(ctx, func() {})
	if err != nil || next.step != stepStart {
		return false, errors.Is(err, api.NoQuorum)
	}
	i := next.row
	if err = r.start(ctx, next.view, i, "started", nil); err == nil || ctx.Err() != nil {
		return err == nil, false
	}
	r.cfg.Log.Warn("autostart failed", "instance", i.Name, "project", i.Project, "attempt", r.startFailures+1, "err", err)
	if !errors.Is(err, api.NoQuorum) {
		r.startFailures++
	}
	if r.startFailures < maxStartFailures {
		return false, true
	}
	failure := state.InstancePower{ID: i.ID, Generation: i.Generation, Running: i.Running, Failure: err.Error()}
	if err := r.propose(ctx, state.KindInstancePower, failure, nil); err != nil {
		r.cfg.Log.Warn("cannot record an autostart failure", "instance", i.Name, "project", i.Project, "err", err)
	}
	return false, false
}
