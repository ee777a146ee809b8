package mesh

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/host/firewall"
	"incusd/internal/host/wireguard"
	"incusd/internal/peer"
	"incusd/internal/state"
)

const (
	// preflightTime is how long the mesh of a preflight stays up if its outcome never arrives.
	preflightTime = time.Minute
	// stepTimeout limits one step of a preflight on all members.
	stepTimeout = pathTimeout + 2*callTimeout
	// maxListed limits the obstacles in an error.
	maxListed = 20
)

// A preflight is a mesh that carries only probes, because cluster.mesh is not set yet.
type preflight struct {
	layout layout
	until  time.Time
}

// A PreflightStep asks a member to bring up its interface with these peers, and to probe them.
type PreflightStep struct {
	// Keys has the public keys of all members, by ID. It is empty in the first step, which collects them.
	Keys map[string]state.MeshKeys `json:"keys,omitempty"`
	// NeedsKernel makes wireguard-go an obstacle, except on a witness.
	NeedsKernel bool `json:"needs_kernel,omitempty"`
	// MTU is the lowest of the members' interfaces, which the overlays follow; 0 in the first step.
	MTU int `json:"mtu,omitempty"`
	// End removes the interface again.
	End bool `json:"end,omitempty"`
}

// A PreflightResult is a member's answer to a PreflightStep.
type PreflightResult struct {
	Key       string      `json:"key"`
	MTU       int         `json:"mtu,omitempty"`
	Obstacles []api.Error `json:"obstacles,omitempty"`
}

// PreflightEndpoint performs a step of a preflight.
var PreflightEndpoint = peer.Post[PreflightStep, PreflightResult]("/internal/cluster/mesh/trial")

// Prepare tests a change of the cluster's keys that enables or disables the mesh. It fails with all obstacles, and has then changed
// nothing. After a success the members keep their new interfaces for preflightTime, within which the caller commits the change.
// If the change unsets cluster.mesh, Prepare replaces it by the default.
func (s *Service) Prepare(ctx context.Context, changes map[string]string) error {
	value, isChanged := changes[state.MeshEnabled]
	if !isChanged {
		return nil
	}
	view, err := s.cfg.ReadWithin(ctx, callTimeout)
	if err != nil {
		return err
	}
	if value == "" {
		changes[state.MeshEnabled] = defaultOf(ctx, view.View)
	}
	switch enables, _ := api.ParseBool(changes[state.MeshEnabled]); {
	case enables == view.HasMesh():
		return nil
	case enables:
		for _, e := range view.ClearOverlays() {
			if e.HasPinnedTunnels() && view.Has(state.FeatureDefaultMesh) { // it would stay in clear text
				return refusal("enabled", view.MeshObstacles(e))
			}
		}
		return s.prepareMesh(ctx, view.View, false)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	local := func() ([]api.Error, error) { return s.DirectObstacles(ctx), nil }
	var obstacles []api.Error
	for _, result := range DirectEndpoint.CallEach(ctx, s.cfg.Peer, view.MeshMembers(), peer.None{}, s.cfg.Store.ID(), local) {
		obstacles = append(obstacles, withSilence(result.Member, result.Value, result.Err)...)
	}
	return refusal("disabled", obstacles)
}

func (s *Service) prepareMesh(ctx context.Context, view *state.View, needsKernel bool) error {
	next, obstacles := s.tryEverywhere(ctx, view, PreflightStep{NeedsKernel: needsKernel})
	if len(next.Keys) > 1 { // the members that have an interface, so that one attempt shows all obstacles
		_, between := s.tryEverywhere(ctx, view, next)
		obstacles = collect.Union(obstacles, between...)
	}
	err := refusal("enabled", obstacles)
	if err == nil && view.Cluster().Enabled {
		err = s.cfg.ProposeWithin(ctx, callTimeout, state.KindMeshReport, state.MeshReport{Keys: next.Keys}, nil)
	}
	if err != nil || !view.Cluster().Enabled {
		s.tryEverywhere(context.WithoutCancel(ctx), view, PreflightStep{End: true})
	}
	return err
}

// tryEverywhere performs a step on all members. It returns the next step, for those without an obstacle, and the obstacles.
func (s *Service) tryEverywhere(ctx context.Context, view *state.View, step PreflightStep) (next PreflightStep, obstacles []api.Error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	members := collect.Filter(view.MeshMembers(), func(m *state.Member) bool { return step.Keys == nil || step.Keys[m.ID].Key != "" })
	local := func() (PreflightResult, error) { return s.Try(ctx, step) }
	next = PreflightStep{Keys: map[string]state.MeshKeys{}, MTU: state.MaxMeshMTU}
	for _, result := range PreflightEndpoint.CallEach(ctx, s.cfg.Peer, members, step, s.cfg.Store.ID(), local) {
		found := withSilence(result.Member, result.Value.Obstacles, result.Err)
		if len(found) == 0 {
			next.Keys[result.Member.ID] = state.MeshKeys{Key: result.Value.Key}
			next.MTU = min(next.MTU, cmp.Or(result.Value.MTU, next.MTU))
		}
		obstacles = append(obstacles, found...)
	}
	return next, obstacles
}

// withSilence returns the obstacles that a member has found, or the one that it has not answered.
func withSilence(m *state.Member, found []api.Error, err error) []api.Error {
	if err == nil {
		return found
	}
	return []api.Error{*api.Errorf(api.MemberOffline, "%s cannot be checked: %v", m.Name, err).WithHint("start it, or remove it")}
}

// refusal returns the error that lists obstacles, each with its remedy; nil if there are none.
func refusal(verb string, obstacles []api.Error) error {
	if len(obstacles) == 0 {
		return nil
	}
	lines := collect.Map(obstacles[:min(len(obstacles), maxListed)], func(o api.Error) string { return withHint(&o) })
	if rest := len(obstacles) - len(lines); rest > 0 {
		lines = append(lines, fmt.Sprintf("%d more", rest))
	}
	return api.Errorf(api.ConfigInvalid, "The mesh cannot be %s:\n  - %s", verb, strings.Join(lines, "\n  - ")).
		WithHint("nothing was changed; remove the obstacles, then run the same command again")
}

// Try serves PreflightEndpoint. Of each pair, the member with the lower number reports a missing path.
func (s *Service) Try(ctx context.Context, step PreflightStep) (PreflightResult, error) {
	view, err := s.cfg.ReadWithin(ctx, callTimeout)
	if err != nil {
		return PreflightResult{}, err
	}
	l, key, err := s.changePreflight(ctx, view.View, step)
	if err != nil {
		problem := api.AsError(err)
		if view.Cluster().Enabled {
			problem = api.Errorf(problem.Reason, "%s: %v", l.self.Name, err).WithHint("%s", problem.Hint)
		}
		return PreflightResult{Obstacles: []api.Error{*problem}}, nil
	}
	silent, err := s.awaitPaths(ctx, l.peers, len(l.peers), cmp.Or(step.MTU, state.MaxMeshMTU))
	silent = collect.Filter(silent, func(p api.MeshPeer) bool { return p.Number > l.self.Number })
	toSelf := "run: incus cluster set " + l.self.Name + " cluster.mesh_endpoint=PUBLIC-ADDRESS[:PORT]"
	obstacles := collect.Map(silent, func(p api.MeshPeer) api.Error { return *s.explainSilence(p, l.self.Name, toSelf) })
	obstacles = append(obstacles, blockedTunnels(ctx, view.View, l)...)
	return PreflightResult{Key: key, MTU: s.interfaceMTU(l), Obstacles: obstacles}, err
}

// blockedTunnels returns the overlays whose packets this host's firewall would drop in the mesh, although it may admit the probes.
func blockedTunnels(ctx context.Context, view *state.View, l layout) []api.Error {
	var bridges []firewall.Bridge
	for _, e := range view.Entities(state.EntityNetwork) {
		if e.IsOverlay() && (view.UsesMesh(e) || !e.HasPinnedTunnels()) && len(l.peers) > 0 {
			tunnel := firewall.Tunnel{Local: l.addressOf(l.self), Peers: collect.Map(l.peers, l.addressOf), Port: e.OverlayPort()}
			bridges = append(bridges, firewall.Bridge{Name: e.Name, Tunnel: tunnel})
		}
	}
	blocks, _ := new(firewall.Checker).Check(ctx, bridges) // the doctor reports a firewall that cannot be read
	return collect.Map(blocks, func(b firewall.Block) api.Error {
		return *api.Errorf(api.AddressUnreach, "%s: over the mesh, %s", l.self.Name, b.Cause).WithHint("%s", b.Remedy)
	})
}

// changePreflight applies a step to the interface, and returns its layout and public key.
func (s *Service) changePreflight(ctx context.Context, view *state.View, step PreflightStep) (l layout, key string, err error) {
	defer s.lock()()
	defer s.wake.Notify()
	if step.End {
		s.endPreflight()
		return l, "", s.reconcile(ctx)
	}
	id := s.cfg.Store.ID()
	var members []*state.Member
	for _, m := range view.MeshMembers() {
		if keys, ok := step.Keys[m.ID]; ok || m.ID == id {
			m = m.Clone()
			m.MeshKeys = keys
			members = append(members, m)
		}
	}
	l = membersOf(view, members).layoutFor(id)
	l.members = nil // the daemons do not use it yet
	if !view.Cluster().Enabled {
		l.self.Address, _ = config.FormingAddress(s.cfg.Local.Config()) // without one, the port is the default
	}
	s.preflight = &preflight{layout: l, until: time.Now().Add(preflightTime)}
	err = s.reconcile(ctx)
	if self, ok := view.Member(id); ok && err == nil && step.NeedsKernel && !self.Witness && s.device.Implementation != api.MeshKernel {
		err = api.Errorf(api.DriverUnavailable, "The kernel has no WireGuard").
			WithHint("load the module wireguard, or accept the slower wireguard-go with %s=true", state.MeshEnabled)
	}
	return l, wireguard.PublicKey(s.record.Key), err
}

func (s *Service) endPreflight() {
	if s.preflight != nil && s.record.Directory.Prefix == "" {
		s.cfg.Host.Unroute(s.preflight.layout.prefix)
	}
	s.preflight = nil
}
