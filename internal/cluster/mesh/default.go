package mesh

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// After an attempt to encrypt the overlays of an upgraded cluster, the leader waits for firstRetry, and then twice as long each time,
// up to lastRetry.
const firstRetry, lastRetry = 15 * time.Second, 10 * time.Minute

// Require enables the mesh for a new overlay, unless the cluster has one or needs none. It fails with all obstacles, and has then
// changed nothing. undo disables that mesh again if no overlay has come of the request.
func (s *Service) Require(ctx context.Context, view *state.View) (undo func(), err error) {
	if !view.LacksMesh() {
		return func() {}, nil
	}
	if err := s.enable(ctx, view); err != nil {
		return nil, withClearTextHint(err)
	}
	return func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		_ = s.setKey(ctx, "", func(now *state.View) bool { return now.HasMesh() && len(now.Overlays()) == 0 }) // an unused mesh does no harm
	}, nil
}

// CheckBootstrap fails if a cluster that this server forms at an address would enable the mesh for its overlays, and the host cannot.
func (s *Service) CheckBootstrap(ctx context.Context, address string) error {
	view := s.cfg.Store.Local().View
	at, _ := netip.ParseAddrPort(address)
	if view.Config()[state.MeshEnabled] != "" || view.Cluster().Enabled || len(view.Overlays()) == 0 || at.Addr().IsLoopback() {
		return nil
	}
	return withClearTextHint(s.prepareMesh(ctx, view, false))
}

func withClearTextHint(err error) error {
	if err == nil {
		return nil
	}
	problem := api.AsError(err)
	return problem.WithHint("%s; or, to send the overlays' traffic in clear text, set %s=false", problem.Hint, state.MeshEnabled)
}

// Lead encrypts the overlays that are older than that default, as soon as nothing would suffer. It returns when ctx ends.
func (s *Service) Lead(ctx context.Context) {
	var next time.Time
	delay := firstRetry
	loop := controller.Loop{Watch: controller.Settings, Failure: "the overlays are not encrypted yet"}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		view := pass.View.View
		if !view.Has(state.FeatureDefaultMesh) || !view.LacksMesh() || len(view.Overlays()) == 0 {
			return nil
		}
		pass.RepeatIn(firstRetry) // a rollout and the overlays are in other tables
		if !isSettled(view) || !pass.IsDue(next) {
			return nil
		}
		err := s.enable(ctx, view)
		next, delay = time.Now().Add(delay), min(2*delay, lastRetry)
		return err
	})
}

// isSettled reports whether all members could take part in a preflight, and no rollout would take its traffic for a fault.
func isSettled(view *state.View) bool {
	isAway := func(m *state.Member) bool { return m.Offline || m.Stopping }
	rollout, exists := view.Rollout()
	return !slices.ContainsFunc(view.MeshMembers(), isAway) && len(view.Joining()) == 0 && !(exists && rollout.IsActive())
}

// enable tries the mesh and sets cluster.mesh, unless an overlay in clear text would suffer.
func (s *Service) enable(ctx context.Context, view *state.View) error {
	hasTraffic := len(view.ClearOverlays()) > 0
	if hasTraffic && !view.Has(state.FeatureDefaultMesh) {
		return api.Errorf(api.UpgradeUnfinished, "A new overlay needs the mesh, to which the existing ones move after the upgrade").
			WithHint("finish the upgrade, or move them now with %s=true", state.MeshEnabled)
	}
	if err := refusal("enabled", view.AllMeshObstacles()); err != nil {
		return err
	}
	if err := s.prepareMesh(ctx, view, hasTraffic); err != nil {
		return err
	}
	return s.setKey(ctx, "true", (*state.View).LacksMesh)
}

// setKey changes cluster.mesh if isDue still holds, so that an administrator's concurrent choice wins.
func (s *Service) setKey(ctx context.Context, value string, isDue func(*state.View) bool) error {
	return s.cfg.Modify(ctx, func(view *raftstore.View) error {
		if !isDue(view.View) {
			return nil
		}
		body := state.ConfigSet{Set: map[string]string{state.MeshEnabled: value}, Expect: view.ConfigHash()}
		return controller.MarkStale(s.cfg.ProposeWithin(ctx, callTimeout, state.KindConfigSet, body, nil))
	})
}

// defaultOf returns the value that unsetting cluster.mesh gives it.
func defaultOf(ctx context.Context, view *state.View) string {
	if len(view.Overlays()) == 0 || !view.Cluster().Enabled || view.IsOnOneHost() {
		return ""
	}
	support.Warn(ctx, []string{state.MeshEnabled + " is true, because the cluster has an overlay; only false turns its encryption off"})
	return "true"
}
