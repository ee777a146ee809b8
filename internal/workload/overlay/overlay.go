// Package overlay keeps this host's overlay networks in step with the replicated state.
//
// The state decides every address; see state.Endpoint. This package passes members and endpoints to the network package as
// they change, and publishes this member's tunnel address and underlay MTU. It reads the local view, so it needs a quorum
// only to publish. The bridges themselves are entities, which it neither creates nor removes.
package overlay

import (
	"context"
	"net/netip"
	"reflect"
	"sync"
	"time"

	"incusd/internal/controller"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// repairInterval is the time between two comparisons of the tunnels with the state. They detect changes of the underlay,
// and deleted interfaces, forwarding entries and routes.
const repairInterval = 10 * time.Second

// Host applies overlays to this host; see network.Manager.
type Host interface {
	SetOverlay(ctx context.Context, id string, cluster network.Overlay, endpoints map[string]network.Endpoint)
	UpdateEndpoints(ctx context.Context, id string, changed map[string]network.Endpoint)
	ForgetOverlay(id string)
	UnderlayMTU(address netip.Addr) (int, error)
	RouteSource(to ...netip.Addr) netip.Addr
}

// Config configures Run. All fields are required.
type Config struct {
	controller.Env
	*Planner
}

// Run reconciles the overlays until ctx ends.
func Run(ctx context.Context, cfg Config) {
	// After a start the local view may be behind the host, whose newer entries must not be removed.
	_, _ = cfg.Store.ReadOrOffline(ctx)
	r := &reporter{cfg: cfg, changed: controller.NewSignal()}
	var reporting sync.WaitGroup
	defer reporting.Wait()
	reporting.Go(func() { r.run(ctx) })

	s := &syncer{cfg: cfg, reporter: r, applied: map[string]network.Overlay{}}
	repair := controller.Period{Length: repairInterval}
	loop := controller.Loop{Watch: controller.Entities, Wake: r.changed}
	loop.Run(ctx, cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		s.sync(ctx, pass.View.View, repair.Begin())
		if len(s.applied) > 0 { // a member without overlays is not woken
			pass.RepeatAt(repair.End())
		}
		return nil
	})
}

// A syncer passes the differences between two views to the host.
type syncer struct {
	cfg      Config
	reporter *reporter
	seen     *state.View
	applied  map[string]network.Overlay // as the host has last received them, by network ID
}

// hosted returns the overlay networks of which a member has a part.
func hosted(view *state.View, member string) []*state.Entity {
	var networks []*state.Entity
	for _, o := range view.Overlays() {
		e, ok := view.Entity(o.NetworkID)
		if _, mine := o.Tunnels[member]; ok && mine && e.IsOverlay() {
			networks = append(networks, e)
		}
	}
	return networks
}

func (s *syncer) sync(ctx context.Context, view *state.View, repair bool) {
	self, current := s.cfg.Store.ID(), map[string]network.Overlay{}
	keys, incremental := view.ChangedEndpoints(s.seen)
	for _, e := range hosted(view, self) {
		next := s.clusterOf(view, e, self)
		last, known := s.applied[e.ID]
		current[e.ID] = next
		if view.UsesMesh(e) && last.Tunnels[self] != next.Tunnels[self] {
			s.cfg.SyncMesh(ctx) // the tunnel's rules name the interface, which the same log entry may have asked for
		}
		if !known || !incremental {
			s.cfg.Host.SetOverlay(ctx, e.ID, next, allEndpoints(view, e.ID))
			continue
		}
		if changed := s.changedEndpoints(view, e.ID, keys); len(changed) > 0 {
			s.cfg.Host.UpdateEndpoints(ctx, e.ID, changed)
		}
		if repair || !reflect.DeepEqual(last, next) {
			s.cfg.Host.SetOverlay(ctx, e.ID, next, nil)
		}
	}
	for id := range s.applied {
		if _, stays := current[id]; !stays {
			s.cfg.Host.ForgetOverlay(id)
		}
	}
	s.seen, s.applied = view, current
}

func (s *syncer) clusterOf(view *state.View, e *state.Entity, self string) network.Overlay {
	row, _ := view.Overlay(e.ID)
	cluster := network.Overlay{Member: self, Port: e.OverlayPort(), VNI: e.OverlayVNI(), MTU: view.OverlayMTU(e), Tunnels: map[string]netip.Addr{}}
	for member, tunnel := range row.Tunnels {
		if address, err := netip.ParseAddr(tunnel.Address); err == nil {
			cluster.Tunnels[member] = address
		}
	}
	cluster.Translated = row.Tunnels[self].Translated
	cluster.Problem = s.reporter.problem(e.ID)
	return cluster
}

func allEndpoints(view *state.View, id string) map[string]network.Endpoint {
	all := map[string]network.Endpoint{}
	for _, e := range view.Endpoints(id) {
		all[e.Key()] = endpointOf(e)
	}
	return all
}

// changedEndpoints returns those of the endpoints with these keys that are or were on a network. Removed ones are zero.
func (s *syncer) changedEndpoints(view *state.View, id string, keys []string) map[string]network.Endpoint {
	changed := map[string]network.Endpoint{}
	for _, key := range keys {
		if e, ok := view.Endpoint(key); ok && e.NetworkID == id {
			changed[key] = endpointOf(e)
		} else if old, ok := s.seen.Endpoint(key); ok && old.NetworkID == id {
			changed[key] = network.Endpoint{}
		}
	}
	return changed
}

func endpointOf(e *state.Endpoint) network.Endpoint {
	return network.Endpoint{Key: e.Key(), Member: e.MemberID, Host: e.InstanceID == "", Name: e.Name, HWAddr: e.HWAddr, IPv4: e.IPv4, IPv6: e.IPv6}
}
