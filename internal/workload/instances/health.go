package instances

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"incusd/api"
	"incusd/internal/config/application"
	"incusd/internal/host/runtime"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
	"incusd/internal/workload/health"
)

// probeKillTimeout is how long a probe waits for the exit of its killed command.
const probeKillTimeout = time.Second

// Health describes the health check and the automatic restarts of an instance of this member.
func (s Status) Health(id string) health.Report { return s.health.Report(id) }

// followHealth applies the current health check to the watched container.
func (r *runner) followHealth(view *state.View, i *state.Instance) {
	config, _ := view.Expand(i)
	if !r.run.hasImageCheck && i.IsApplication() {
		var err error
		if r.run.imageCheck, err = r.readImageCheck(view, i); err != nil {
			r.cfg.Log.Warn("cannot read the health check of an instance's image", "instance", i.Name, "project", i.Project, "err", err)
		}
		r.run.hasImageCheck = err == nil
	}
	r.health.Follow(r.run.ctx, r.id, health.Resolve(config, r.run.imageCheck))
}

// readImageCheck returns the health check in the config.json of an instance's root volume; nil if there is none.
func (h *host) readImageCheck(view *state.View, i *state.Instance) (*application.Healthcheck, error) {
	ctx, cancel := context.WithTimeout(h.ctx, operationTimeout)
	defer cancel()
	app, err := h.readApplication(ctx, view, i)
	if app == nil {
		return nil, err
	}
	return app.Healthcheck, nil
}

// probeTargets implements health.Containers.
type probeTargets struct {
	*host
	runners *runnerSet
}

func (p probeTargets) Dial(ctx context.Context, id string, to netip.AddrPort) (net.Conn, error) {
	return p.cfg.Runtime.Dial(ctx, id, to)
}

// Run runs a command as root or, in an application container, as the application's user and in its directory.
func (p probeTargets) Run(ctx context.Context, id string, args []string) (code int, output string, err error) {
	view := p.cfg.Store.Local().View
	i := p.localRow(view, id)
	if i == nil || !p.IsRunning(id) {
		return 0, "", runtime.ErrNotRunning
	}
	command, err := Exec{p.host}.Command(view, i, api.InstanceExecPost{Command: args})
	if err != nil {
		return 0, "", err
	}
	command.AsApplication = i.IsApplication()
	command.OwnGroup = true // the children of a hung shell would pile up
	return p.runKillable(ctx, i, command)
}

// runKillable runs a probe's command. It also returns if the command survives its kill, as in a frozen container or on a hung disk,
// and then refuses to start another in that container.
func (p probeTargets) runKillable(ctx context.Context, i *state.Instance, command runtime.Command) (int, string, error) {
	if p.probing.Get(i.ID) {
		return 0, "", errors.New("the command of an earlier probe has not exited")
	}
	p.probing.Set(i.ID, true)
	var code int
	stdout, stderr := bounded.Tail{Limit: maxCommandOutput}, bounded.Tail{Limit: maxCommandOutput}
	done := make(chan error, 1)
	go func() {
		var err error
		code, err = Exec{p.host}.run(ctx, i, command, &stdout, &stderr)
		p.probing.Delete(i.ID)
		done <- err
	}()
	select {
	case err := <-done:
		_, _ = io.WriteString(&stdout, stderr.String())
		return code, stdout.String(), err
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-time.After(probeKillTimeout):
	}
	return 0, "", ctx.Err()
}

func (p probeTargets) IsRunning(id string) bool {
	status, err := p.status(id)
	return err == nil && status == api.Running
}

// IsExempt is true while a container is being shut down or moved, and while its fence is closed.
func (p probeTargets) IsExempt(id string) bool {
	if op := p.runners.holder(id); op != nil && op.halting.Load() {
		return true
	}
	i, ok := p.cfg.Store.Local().Instance(id)
	return ok && i.Operation().Kind == state.OperationMove || p.shuttingDown.Load() || p.cfg.Leases.Expired(id)
}

func (p probeTargets) Reconcile(id string) { p.runners.triggerExisting(id) }
