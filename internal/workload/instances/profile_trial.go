package instances

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// Only a running container can tell whether a change is possible. So the containers of a profile get its change before the store does,
// as a trial. No row records a trial: unless the change is stored in time, the reconciler returns each container to its row.

const (
	// trialWait is how long a trial waits for the operation on an instance, and TrialTimeout how long for all instances of a member.
	trialWait    = 10 * time.Second
	TrialTimeout = 20 * time.Second
	// trialLifetime is how long a container keeps a trial. It exceeds the timeout of the request that changes a profile.
	trialLifetime = time.Minute
)

// TryProfile gives this member's running containers a change of a profile that is not stored yet. Each takes all of it, or nothing.
// TryProfile returns the refusals by instance ID. A container that stays busy, or takes too long, does not refuse.
func (s *Service) TryProfile(ctx context.Context, next *state.Profile) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, TrialTimeout)
	defer cancel()
	before, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	after, _, err := before.TryProfile(next)
	if err != nil {
		return nil, err
	}
	t := &profileTrial{profile: next, before: before.View, after: after, refusals: map[string]string{}}
	affected := slices.DeleteFunc(s.runningHere(t.before, next), func(i *state.Instance) bool {
		return spec.DigestOf(t.before, i) == spec.DigestOf(t.after, i)
	})
	done := make(chan struct{})
	s.spawn(func(context.Context) {
		defer close(done)
		var group errgroup.Group
		group.SetLimit(parallelism)
		for _, i := range affected {
			group.Go(func() error {
				return s.reconfigure(ctx, i.ID, trialWait, func(r *runner) error { return t.offer(ctx, r, i) })
			})
		}
		_ = group.Wait() // the errors are no refusals, and ApplyProfile reports them if they last
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.refusals), nil
}

// A profileTrial is one call of TryProfile.
type profileTrial struct {
	profile *state.Profile
	// before and after are the views without and with the change.
	before, after *state.View

	mu       sync.Mutex
	refusals map[string]string
}

// offer tries the change on one container, whose runner's lock is held. listed is its row in t.before.
func (t *profileTrial) offer(ctx context.Context, r *runner, listed *state.Instance) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	view, i, err := r.loadLinearizably(ctx)
	if err != nil {
		return err
	}
	after := t.after
	if spec.DigestOf(view, i) != spec.DigestOf(t.before, listed) { // it has changed during the wait for the lock
		if after, _, err = view.TryProfile(t.profile); err != nil {
			return err
		}
	}
	refusal := r.try(ctx, view, after, i)
	if refusal == nil {
		return nil
	}
	if err := r.configure(ctx, view, i); err != nil && err.Error() == refusal.Error() {
		return err // the change is not the cause, and one broken container must not block a profile
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refusals[i.ID] = api.AsError(refusal).Message
	return nil
}

// try gives a running container the configuration that its row has in the view after. It runs to its end even if ctx does not.
// After an error, the caller returns the container to the row.
func (r *runner) try(ctx context.Context, view, after *state.View, i *state.Instance) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), operationTimeout)
	defer cancel()
	had, next := i.Clone(), i.Clone()
	had.Config, had.Devices = view.Expand(i)
	had.Profiles = nil
	if postponeReplacements(after, had, next) {
		if err := r.checkNewDevices(view, after, i); err != nil {
			return err
		}
	}
	postponeGrowth(after, had, next)
	volatile, err := spec.AssignNICs(after, next)
	if err != nil {
		return err
	}
	missing := runtime.Missing{}
	if err := r.change(ctx, after, next, spec.Changed(after, had, next), missing, volatile); err != nil {
		return err
	}
	volatile = state.WithoutEmpty(volatile) // a removed NIC keeps its MAC address, in case it returns
	if err := r.recordVolatile(ctx, i, volatile); err != nil {
		return err
	}
	stored := i.Clone()
	setConfig(stored, volatile)
	r.config = appliedConfig{digest: spec.DigestOf(after, next), beforeTrial: spec.DigestOf(view, stored), retry: time.Now().Add(trialLifetime)}
	if err := withMissing(nil, missing); err != nil { // of devices that the change does not concern
		r.config.failure = err.Error()
	}
	return nil
}

// postponeReplacements keeps all devices but the root disk out of the trial of next if the change removes or alters one, and reports
// whether it does. A device that returns is a new one: a NIC would have lost its addresses, and a tmpfs its files.
func postponeReplacements(after *state.View, had, next *state.Instance) bool {
	_, devices := after.Expand(next)
	root, _ := state.RootDisk(had.Devices)
	isReplaced := func(name string) bool { return name != root && !maps.Equal(had.Devices[name], devices[name]) }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(had.Devices)), isReplaced) {
		return false
	}
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(devices)), maps.Keys(had.Devices)) {
		if !isReplaced(name) {
			continue
		}
		former, existed := had.Devices[name]
		if !existed {
			former = map[string]string{"type": "none"}
		}
		collect.Put(&next.Devices, name, former)
	}
	return true
}

// checkNewDevices refuses the devices of the view after if this host lacks something for them, unless it does for the present ones too.
func (h *host) checkNewDevices(view, after *state.View, i *state.Instance) error {
	quiet := slog.New(slog.DiscardHandler)
	if _, err := checkHostDevices(view, i, h.cfg.NICs.CheckNIC, quiet); err != nil {
		return nil
	}
	next := i.Clone()
	if _, err := spec.AssignNICs(after, next); err != nil {
		return err
	}
	_, err := checkHostDevices(after, next, h.cfg.NICs.CheckNIC, quiet)
	return err
}

// postponeGrowth keeps a larger root disk out of the trial of next, because not every driver can shrink a mounted volume again. had has
// the expanded devices from before the change.
func postponeGrowth(after *state.View, had, next *state.Instance) {
	_, devices := after.Expand(next)
	name, root := state.RootDisk(devices)
	_, former := state.RootDisk(had.Devices)
	from, _ := api.ParseSize(former["size"]) // both are validated
	to, _ := api.ParseSize(root["size"])
	if from > 0 && to > from {
		collect.Put(&next.Devices, name, collect.Merge(root, map[string]string{"size": former["size"]}))
	}
}
