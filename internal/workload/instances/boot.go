package instances

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/state"
)

// catchUp tells the runners what has happened while no daemon ran: a boot of the host, or else the exits of containers. It precedes
// all starts. If the daemon ends before it is done, the next one repeats it.
func (s *Service) catchUp(ctx context.Context) {
	view := s.localView()
	if !view.Loaded() {
		return
	}
	all := view.InstancesOn(s.cfg.Store.ID())
	hasBooted, isKnown := s.cfg.Runtime.HasBooted()
	if !isKnown { // the host has no record yet
		hasBooted = s.looksBooted(all)
	}
	var group errgroup.Group
	group.SetLimit(parallelism)
	for _, i := range all {
		var step func(*runner) error
		if hasBooted && s.bootEvent(view.View, i) != "" {
			s.bootPending.Set(i.ID, true)
			step = func(r *runner) error { return r.applyBoot(ctx) }
		} else if !hasBooted && s.hasExitedUnseen(i) {
			step = func(r *runner) error { return r.adoptExit(ctx) }
		} else {
			continue
		}
		group.Go(func() error {
			if err := s.runners.do(ctx, i.ID, opAutostart, step); err != nil && ctx.Err() == nil {
				s.cfg.Log.Warn("cannot catch up with an instance", "instance", i.Name, "project", i.Project, "err", err)
			}
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	if ctx.Err() == nil {
		s.finishBoot()
	}
}

// finishBoot records that the next daemon has no boot to apply, unless one is still pending.
func (h *host) finishBoot() {
	if len(h.bootPending.IDs()) == 0 && !h.shuttingDown.Load() {
		h.setBooted(false)
	}
}

// looksBooted reports whether no container has survived, although some were running.
func (h *host) looksBooted(all []*state.Instance) bool {
	survives := func(i *state.Instance) bool { return h.checkStopped(i.ID, api.Conflict) != nil }
	hasEnded := func(i *state.Instance) bool { return i.Failure == "" && h.hasExitedUnseen(i) }
	return !slices.ContainsFunc(all, survives) && slices.ContainsFunc(all, hasEnded)
}

func (h *host) setBooted(hasBooted bool) {
	if err := h.cfg.Runtime.SetBooted(hasBooted); err != nil {
		h.cfg.Log.Warn("cannot record whether boot.autostart applies to the next daemon", "err", err)
	}
}

// bootEvent returns the effect of boot.autostart on an instance at a boot; "" if it has none. The key does not apply to a container
// that the daemon has stopped for planned work, nor to one whose stop or takeover the row may lack.
func (h *host) bootEvent(view *state.View, i *state.Instance) eventKind {
	config, _ := view.Expand(i)
	autostart, isSet := api.ParseBool(config["boot.autostart"])
	record := h.journal.get(i.ID)
	switch {
	case !isSet, i.Phase != state.InstanceCreated, i.Operation().Kind != "":
	case autostart && i.Running, !autostart && !i.IsWanted(): // a crashed container is wanted, although its row does not say Running
	case isEvacuated(view, i), h.mayHaveLeft(i.ID), view.AwaitsStartAfterPromotion(i):
	case !autostart:
		return eventStopped
	case !i.AutostartSuspended && (record == nil || !record.Requested):
		return eventWanted
	}
	return ""
}

// applyBoot records the effect of a boot that is pending. After an error, the reconciler repeats it before anything else.
func (r *runner) applyBoot(ctx context.Context) error {
	if !r.bootPending.Get(r.id) {
		return nil
	}
	if err := r.recordBoot(ctx); err != nil && !errors.Is(err, api.NotFound) && !errors.Is(err, api.NotOwner) {
		return err
	}
	r.bootPending.Delete(r.id)
	if r.set.synced.Load() { // catchUp has returned
		r.finishBoot()
	}
	return nil
}

func (r *runner) recordBoot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	view, i, err := r.load(ctx, nil)
	if err != nil || r.checkStopped(r.id, errRunning(i)) != nil { // a request has been faster
		return err
	}
	switch kind := r.bootEvent(view, i); kind {
	case eventStopped:
		return r.recordStop(ctx, i, event{kind: kind}, powerChange{})
	case eventWanted:
		r.report(kind)
		return r.recordPower(ctx, i, powerChange{running: true})
	}
	return nil
}

// hasExitedUnseen reports whether the row of a stopped container has its start, but not its exit.
func (h *host) hasExitedUnseen(i *state.Instance) bool {
	status, err := h.status(i.ID)
	return err == nil && !isActive(status) && i.Running && i.Config[state.PowerKey] == state.PowerRunning && i.Operation().Kind == ""
}

// adoptExit makes the exit of a container count as if this daemon had watched it. One that was killed is started again instead, because
// it may have died with its daemon.
func (r *runner) adoptExit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	if r.run != nil || r.checkStopped(r.id, api.Conflict) != nil {
		return nil
	}
	end, err := r.cfg.Runtime.Wait(ctx, r.id)
	if _, isKnown := r.cfg.Runtime.LastExit(r.id); err == nil && isKnown && !end.Killed && !end.Reboot {
		r.watch()
	}
	return err
}
