package instances

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

const (
	// configRetryInterval is the delay before a container is offered again what it could not get.
	configRetryInterval = 30 * time.Second
	// profileWait is how long a profile change waits for the operations on its instances.
	profileWait = 30 * time.Second
	// ProfilePending is ApplyProfile's result for an instance on which the daemon's own work has outlasted the wait. It is no
	// failure: the reconciler applies the profile next. Members compare the text.
	ProfilePending = "the change is still being applied"
)

// appliedConfig is the result of the last attempt to configure a running container.
type appliedConfig struct {
	digest spec.Digest
	// failure says what the container lacks, and retry when to try again. Both are zero after a success, except in a trial.
	failure string
	retry   time.Time
	// beforeTrial is the digest of the stored configuration while the container has that of a trial, which ends at retry.
	beforeTrial spec.Digest
}

func (a appliedConfig) isStale(current spec.Digest, now time.Time) bool {
	if current == a.beforeTrial && now.Before(a.retry) {
		return false
	}
	return a.digest != current || a.failure != "" && !now.Before(a.retry)
}

// isComplete reports whether the container has all of the configuration with that digest.
func (a appliedConfig) isComplete(digest spec.Digest) bool {
	return a.digest == digest && a.failure == ""
}

// ApplyProfile applies a stored profile to this member's running containers. It returns the reasons why some could not
// take all of it, by instance ID. The reconciler retries those.
func (s *Service) ApplyProfile(ctx context.Context, project, profile string) (map[string]string, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	users := s.runningHere(view.View, &state.Profile{Project: project, Name: profile})
	results := make([]error, len(users))
	var group errgroup.Group
	group.SetLimit(parallelism)
	for n, i := range users {
		group.Go(func() error {
			results[n] = s.reconfigure(ctx, i.ID, profileWait, func(r *runner) error { return r.configureFromStore(ctx) })
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	failures := map[string]string{}
	for n, err := range results {
		if err != nil {
			failures[users[n].ID] = api.AsError(err).Message
		}
	}
	return failures, nil
}

// runningHere returns the instances of this member that have a profile, and should run.
func (h *host) runningHere(view *state.View, p *state.Profile) []*state.Instance {
	return slices.DeleteFunc(view.RunningWith(p), func(i *state.Instance) bool { return i.MemberID != h.cfg.Store.ID() })
}

// reconfigure calls change for a running container, after any request in progress other than a copy.
func (s *Service) reconfigure(ctx context.Context, id string, timeout time.Duration, change func(*runner) error) error {
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var busy *operation
	op := newOperation(opReconcile)
	r, holder, err := s.runners.lock(waiting, id, op, func(holder *operation) bool {
		busy = holder
		return !holder.joinCopy() && !holder.halting.Load()
	})
	switch {
	case err != nil && busy.isBackground():
		return api.Errorf(api.Conflict, ProfilePending)
	case err != nil:
		return errBusy(busy)
	case holder.name == opCopy:
		defer (&readLock{r: r, op: holder}).unlock()
		defer s.locks.Lock(id)() // excludes the others that share the copy
		return change(r)
	case holder != op: // it is shutting down, and gets everything at its next start
		return nil
	}
	defer s.runners.release(r, nil)
	return change(r)
}

// configureFromStore applies the current row to the container, unless it has that already. It runs to its end even if ctx does not.
func (r *runner) configureFromStore(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), operationTimeout)
	defer cancel()
	view, i, err := r.loadLinearizably(ctx)
	if errors.Is(err, api.NotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if r.config.isComplete(spec.DigestOf(view, i)) {
		return nil
	}
	return r.configure(ctx, view, i)
}

// configure applies as much of a stored configuration as the running container can take, and returns the reasons for the
// rest. It runs to its end even if ctx does not.
func (r *runner) configure(ctx context.Context, view *state.View, i *state.Instance) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), operationTimeout)
	defer cancel()
	result, missing := appliedConfig{digest: spec.DigestOf(view, i)}, runtime.Missing{}
	next := i.Clone()
	volatile, err := spec.AssignNICs(view, next) // a profile may have gained one
	if err == nil {
		err = r.change(ctx, view, next, func(string) bool { return false }, missing, volatile)
		err = errors.Join(err, r.recordVolatile(ctx, i, volatile))
	}
	if err = withMissing(err, missing); err != nil {
		result.failure, result.retry = err.Error(), time.Now().Add(configRetryInterval)
		if result.failure != r.config.failure {
			r.cfg.Log.Warn("cannot apply the whole configuration to a container; retrying", "instance", i.Name, "project", i.Project, "err", err)
		}
	}
	r.config = result
	return err
}

// withMissing joins an error, which may be nil, with the reasons for the missing devices.
func withMissing(err error, missing runtime.Missing) error {
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		err = errors.Join(err, missing[name])
	}
	return err
}

// change gives a running container the configuration of i. See runtime.Change for required and missing. The volatile keys
// that change with the container are added to volatile.
func (r *runner) change(ctx context.Context, view *state.View, i *state.Instance, required func(device string) bool, missing runtime.Missing, volatile map[string]string) error {
	now, err := r.cfg.Runtime.State(r.id)
	if err != nil || now.PID == 0 {
		return err
	}
	reject := func(name string, err error) error {
		err = validate.DeviceError(name, err)
		if required(name) {
			return err
		}
		missing[name] = err
		return nil
	}
	attach, applied := &attachment{host: r.host, instance: r.id}, false
	defer func() { attach.end(applied && len(missing) == 0) }()
	container, _, err := r.buildSpec(ctx, view, i, attach, reject)
	if err != nil {
		return err
	}
	// A limit that is already stored, as by a profile that was not tried here, cannot be refused, and the project counts on it.
	if p, ok := view.Project(i.Project); ok && p.Config["limits.memory"] != "" {
		container.ForceMemory = !required("")
	}
	if container.NICs, err = spec.RuntimeNICs(view, i, reject); err != nil {
		return err
	}
	if err := r.checkBridgeNames(view, i, reject); err != nil {
		return err
	}
	if err := r.cfg.Proxies.Check(r.id, spec.Proxies(view, i), required); err != nil {
		return err
	}
	if err := r.cfg.Runtime.Change(ctx, container, required, missing, hotplug{host: r.host, volatile: volatile}); err != nil {
		if now, stateErr := r.cfg.Runtime.State(r.id); stateErr == nil && now.PID == 0 {
			return nil // it has exited meanwhile, and gets everything at its next start
		}
		return err
	}
	applied = true
	r.refreshCarriers(i, volatile)
	if err := r.changeNetwork(ctx, view, i); err != nil {
		return err
	}
	return r.changeProxies(ctx, view, i, required, missing)
}

// recordVolatile stores the volatile keys that have changed with a container.
func (r *runner) recordVolatile(ctx context.Context, i *state.Instance, changed map[string]string) error {
	next := i.Clone()
	setConfig(next, changed)
	if maps.Equal(next.Config, i.Config) {
		return nil
	}
	return r.recordUpdate(ctx, i, next, nil)
}
