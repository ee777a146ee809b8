package instances

import (
	"context"
	"errors"
	"io/fs"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

func allDevices(string) bool { return true }

// startProxies starts the proxy devices of a container that has just started. If one fails, it kills the container.
func (r *runner) startProxies(ctx context.Context, view *state.View, i *state.Instance) error {
	err := r.cfg.Proxies.Apply(ctx, r.id, spec.Proxies(view, i), allDevices, runtime.Missing{})
	if err != nil && i.IsApplication() {
		if now, stateErr := r.cfg.Runtime.State(r.id); stateErr == nil && now.PID == 0 {
			return nil // a job that ends at once has not failed
		}
	}
	if err != nil {
		return killedAfterStart{errors.Join(err, r.set.kill(context.WithoutCancel(ctx), r.id, stopOrder{cause: causeProxyFailed}, ""))}
	}
	return nil
}

// A killedAfterStart is the failure of a start during which the container has run, and may have written.
type killedAfterStart struct{ error }

func (e killedAfterStart) Unwrap() error { return e.error }

// changeProxies gives a running container the proxy devices of i. It comes after the other devices, on whose mounts and
// addresses they depend. It fails with a partialChangeError.
func (r *runner) changeProxies(ctx context.Context, view *state.View, i *state.Instance, required func(device string) bool, missing runtime.Missing) error {
	err := r.cfg.Proxies.Apply(ctx, r.id, spec.Proxies(view, i), required, missing)
	if err == nil {
		return nil
	}
	if now, stateErr := r.cfg.Runtime.State(r.id); stateErr == nil && now.PID == 0 {
		return nil // it has exited meanwhile, and gets everything at its next start
	}
	return &partialChangeError{err}
}

// A partialChangeError reports a change that has failed after the container took a part of it.
type partialChangeError struct{ error }

func (e *partialChangeError) Unwrap() error { return e.error }

// undoPartialChange returns a container to its stored configuration if err is a partialChangeError.
func (r *runner) undoPartialChange(ctx context.Context, err error) {
	if _, partial := errors.AsType[*partialChangeError](err); partial {
		r.config = appliedConfig{}    // so that the reconciler retries if this fails
		_ = r.configureFromStore(ctx) // it logs its failure
	}
}

// removeDevices removes the proxy devices and the host side of the NICs of a container that has exited.
func (r *runner) removeDevices(ctx context.Context) error {
	return errors.Join(r.cfg.Proxies.Remove(ctx, r.id), r.cfg.NICs.Unplug(ctx, r.id, ""))
}

// ProxyLogs returns the names of the logs of an instance's proxy devices.
func (l Logs) ProxyLogs(i *state.Instance) ([]string, error) {
	return l.cfg.Proxies.Logs(i.ID)
}

// ProxyLog returns one of the ProxyLogs. It fails with api.NotFound.
func (l Logs) ProxyLog(i *state.Instance, name string) ([]byte, error) {
	text, err := l.cfg.Proxies.ReadLog(i.ID, name)
	return text, explainLog(name, err)
}

// DeleteProxyLog deletes one of the ProxyLogs, or empties it while it is in use. It fails with api.NotFound.
func (l Logs) DeleteProxyLog(i *state.Instance, name string) error {
	return explainLog(name, l.cfg.Proxies.DeleteLog(i.ID, name))
}

func explainLog(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "Log file %q not found", name)
	}
	return err
}
