package overlay

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// reportTimeout bounds the lookup and the report of one tunnel.
const reportTimeout = 10 * time.Second

// meshRetry is the time between two attempts while the mesh lacks this member's address. After a join, another loop is adding it.
const meshRetry = 250 * time.Millisecond

// A reporter publishes this member's end of each overlay. It has its own goroutine, so that a slow resolver or a missing
// quorum does not delay the forwarding entries.
type reporter struct {
	cfg Config
	// changed is notified when problems has changed.
	changed controller.Signal

	mu       sync.Mutex
	problems map[string]error // why the member has no usable tunnel address, by network ID
}

func (r *reporter) problem(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.problems[id]
}

// awaitsMesh reports whether an overlay has found no interface of the mesh.
func (r *reporter) awaitsMesh(sources map[string]source) bool {
	for id, s := range sources {
		if s.mesh.IsValid() && errors.Is(r.problem(id), api.Unavailable) {
			return true
		}
	}
	return false
}

func (r *reporter) run(ctx context.Context) {
	var last map[string]source
	repair := controller.Period{Length: repairInterval}
	controller.Loop{Watch: controller.Entities}.Run(ctx, r.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		sources := sourcesOf(pass.View.View, r.cfg.Store.ID())
		if repair.Begin() || !maps.EqualFunc(sources, last, source.equal) || r.awaitsMesh(sources) {
			r.reportAll(ctx, sources)
		}
		last = sources
		if r.awaitsMesh(sources) {
			pass.RepeatIn(meshRetry)
		} else if len(sources) > 0 {
			pass.RepeatAt(repair.End())
		}
		return nil
	})
}

// sourcesOf returns the sources of a member's tunnels, by network ID.
func sourcesOf(view *state.View, member string) map[string]source {
	sources := map[string]source{}
	for _, e := range hosted(view, member) {
		sources[e.ID] = sourceOf(view, e, member)
	}
	return sources
}

func (r *reporter) reportAll(ctx context.Context, sources map[string]source) {
	problems := map[string]error{}
	for id, s := range sources {
		if err := r.report(ctx, id, s); err != nil {
			problems[id] = err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !reflect.DeepEqual(problems, r.problems) {
		r.problems = problems
		r.changed.Notify()
	}
}

// report publishes a tunnel if it has changed. If it cannot be determined, the last report stays in force, and the error
// says why.
func (r *reporter) report(ctx context.Context, id string, s source) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	tunnel, err := r.cfg.findTunnel(ctx, s)
	if err != nil || tunnel == s.reported {
		return err
	}
	body := state.OverlayReport{NetworkID: id, MemberID: s.member, Tunnel: tunnel}
	if err := r.cfg.Propose(ctx, state.KindOverlayReport, body, nil); err != nil {
		r.cfg.Log.Debug("cannot report the tunnel address; retrying", "network", id, "err", err)
	}
	return nil
}
