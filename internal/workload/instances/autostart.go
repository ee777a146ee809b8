package instances

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

const (
	// bootQuorumTimeout is how long a new daemon waits for a quorum before it starts instances offline. The store gives up
	// earlier if it finds no leader.
	bootQuorumTimeout = 15 * time.Second
	// delayPollInterval is how often boot delays are checked for their end or cancellation.
	delayPollInterval = time.Second
	// pendingTimeout is how long an autostart waits for this member to create the instance's pools and networks.
	pendingTimeout      = time.Minute
	pendingPollInterval = 100 * time.Millisecond
)

// runAutostart starts the instances whose plan is stepStart: after the host has booted, an evacuation has ended or a start
// was interrupted. Its first read also releases the runners' steps that need the store.
func (s *Service) runAutostart(ctx context.Context) {
	s.awaitFirstRead(ctx)
	s.catchUp(ctx)
	s.runners.synced.Store(true)
	s.TriggerReconcile()
	delays := bootDelays{}
	for ctx.Err() == nil {
		if view := s.localView(); view.Loaded() {
			s.autostartAll(ctx, view.View, delays)
		}
		s.awaitAutostart(ctx, delays)
	}
}

// awaitFirstRead waits until this member has caught up with the cluster, or has found no quorum within bootQuorumTimeout.
func (s *Service) awaitFirstRead(ctx context.Context) {
	for ctx.Err() == nil {
		_, err := s.cfg.ReadWithin(ctx, bootQuorumTimeout)
		switch {
		case err == nil, ctx.Err() != nil:
			return
		case !errors.Is(err, api.MemberBehind):
			s.cfg.Log.Info("no quorum; managing instances from the local database", "err", err)
			return
		}
		s.cfg.Log.Warn("instances are started when this member has caught up", "err", err)
	}
}

// awaitAutostart waits until a start is due or a delay has ended.
func (s *Service) awaitAutostart(ctx context.Context, delays bootDelays) {
	for {
		var poll <-chan time.Time
		if len(delays) > 0 {
			poll = time.After(delayPollInterval)
		}
		select {
		case <-s.runners.startDue:
			return
		case <-ctx.Done():
			return
		case <-poll:
		}
		before := len(delays)
		maps.DeleteFunc(delays, func(_ string, d bootDelay) bool { return !s.isDelaying(d) })
		if len(delays) < before {
			return
		}
	}
}

// autostartAll starts the instances without priority and delay in parallel, and then the others in order. It skips those
// whose project is waiting for a delay.
func (s *Service) autostartAll(ctx context.Context, view *state.View, delays bootDelays) {
	parallel, ordered := bootOrder(view, s.cfg.Store.ID())
	var group errgroup.Group
	group.SetLimit(parallelism)
	for _, entry := range parallel {
		if i, _ := view.Instance(entry.id); startsAtOnce(view, i) {
			continue
		}
		group.Go(func() error {
			s.autostart(ctx, entry.id)
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	for _, entry := range ordered {
		// Only awaitAutostart ends a delay: it must not end between two instances that have waited for it.
		if d, waiting := delays[entry.project]; waiting && d.id != entry.id {
			continue
		}
		if s.autostart(ctx, entry.id) && entry.delay > 0 {
			delays[entry.project] = bootDelay{id: entry.id, since: time.Now()}
		}
	}
}

// startsAtOnce reports whether an instance has been taken over, and has no place in the start order. It must not wait for the
// autostart loop, which one slow or failing start can hold up for minutes.
func startsAtOnce(view *state.View, i *state.Instance) bool {
	return view.AwaitsStartAfterPromotion(i) && !bootEntryOf(view, i).isOrdered()
}

// startAtOnce autostarts an instance beside the autostart loop. It does not block.
func (s *Service) startAtOnce(id string) {
	s.spawn(func(ctx context.Context) {
		unlock, err := s.locks.LockContext(ctx, "autostart "+id) // each failed attempt makes the start due again
		if err != nil {
			return
		}
		defer unlock()
		if release, err := s.takeoverSlots.Wait(ctx, ""); err == nil {
			defer release()
			s.autostart(ctx, id)
		}
	})
}

// bootDelays has the boot.autostart.delay in progress of each project. A delay never holds up another project.
type bootDelays map[string]bootDelay

// A bootDelay follows the autostart of an instance.
type bootDelay struct {
	id    string
	since time.Time
}

// isDelaying reports whether a delay lasts. It ends early when its instance is stopped, deleted or evacuated, or gets a
// shorter delay.
func (h *host) isDelaying(d bootDelay) bool {
	view := h.cfg.Store.Local().View
	i := h.localRow(view, d.id)
	return i != nil && i.MemberID == h.cfg.Store.ID() && i.Running && !isEvacuated(view, i) && time.Since(d.since) < bootEntryOf(view, i).delay
}

// A bootEntry is an instance's place in the start order.
type bootEntry struct {
	id, project, name string
	priority          int
	delay             time.Duration // before the project's next instance starts
}

func (e bootEntry) isOrdered() bool { return e.priority != 0 || e.delay != 0 }

// bootOrder returns the instances of a member that should run: those without priority and delay, and the others in order.
func bootOrder(view *state.View, member string) (parallel, ordered []bootEntry) {
	for _, i := range view.InstancesOn(member) {
		if !i.Running {
			continue
		}
		if entry := bootEntryOf(view, i); entry.isOrdered() {
			ordered = append(ordered, entry)
		} else {
			parallel = append(parallel, entry)
		}
	}
	slices.SortFunc(ordered, func(a, b bootEntry) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.name, b.name))
	})
	return parallel, ordered
}

// DelayedBeyond returns the IDs of a member's instances whose autostart follows boot delays of more than limit in total.
func DelayedBeyond(view *state.View, member string, limit time.Duration) map[string]bool {
	_, ordered := bootOrder(view, member)
	delayed, total := map[string]bool{}, map[string]time.Duration{}
	for _, entry := range ordered {
		if total[entry.project] > limit {
			delayed[entry.id] = true
		} else {
			total[entry.project] += entry.delay
		}
	}
	return delayed
}

func bootEntryOf(view *state.View, i *state.Instance) bootEntry {
	config, _ := view.Expand(i)
	priority, _ := strconv.Atoi(config["boot.autostart.priority"])
	return bootEntry{i.ID, i.Project, i.Name, priority, seconds(config["boot.autostart.delay"], 0)}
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
		s.awaitPending(ctx, id)
		var retry bool
		// This fails only during a request, whose end triggers a reconciliation.
		_ = s.runners.do(ctx, id, opAutostart, func(r *runner) error {
			started, retry = r.autostart(ctx)
			return nil
		})
		if !retry {
			break
		}
		wait.Sleep(ctx, retryInterval)
	}
	return started
}

// awaitPending waits while this member has yet to create a pool or network of the instance, as after a restore. It does not
// wait without quorum, because the member could not report their creation.
func (h *host) awaitPending(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, pendingTimeout)
	defer cancel()
	for ctx.Err() == nil {
		view := h.cfg.Store.Local()
		if i, ok := view.Instance(id); !ok || !usesPending(view.View, i) {
			return
		}
		if _, err := h.cfg.Store.Read(ctx); err != nil {
			return
		}
		wait.Sleep(ctx, pendingPollInterval)
	}
}

// usesPending reports whether a device of an instance names a pool, network or inherited volume that its member has not
// reconciled yet.
func usesPending(view *state.View, i *state.Instance) bool {
	_, devices := view.Expand(i)
	for _, attached := range view.ReplicaVolumesOf(i) {
		if e, ok := view.Entity(attached.Parent); ok && e.Members[i.MemberID].Mark != "" && e.Members[i.MemberID].Revision == 0 {
			return true
		}
	}
	for kind, key := range map[string]string{state.EntityPool: "pool", state.EntityNetwork: "network"} {
		for _, e := range view.Entities(kind) {
			if part, ok := e.Members[i.MemberID]; !ok || !e.Created || part.Status == state.EntityErrored || part.Revision >= e.Revision {
				continue
			}
			for _, device := range devices {
				if device[key] == e.Name {
					return true
				}
			}
		}
	}
	return false
}

// autostart makes one attempt, and reports whether another is due.
func (r *runner) autostart(ctx context.Context) (started, retry bool) {
	next, err := r.converge(ctx, func() {})
	if err != nil || next.step != stepStart {
		return false, false // the reconciliation that follows makes the start due again
	}
	end := r.auditReturn(next.view, next.row)
	err = r.start(ctx, next.view, next.row, "started", nil)
	end(err)
	if err == nil || ctx.Err() != nil || r.run != nil {
		return err == nil, false
	}
	r.recordFailedStart(ctx, next.view, next.row, err, powerChange{})
	return false, r.intent.state == intentDue
}
