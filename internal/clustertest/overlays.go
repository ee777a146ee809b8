package clustertest

import (
	"context"
	"maps"
	"net/netip"
	"strings"
	"sync"

	"incusd/internal/host/network"
)

// lookup resolves the host mN to 192.0.2.N.
func lookup(_ context.Context, host string) ([]netip.Addr, error) {
	address, err := netip.ParseAddr("192.0.2." + strings.TrimPrefix(host, "m"))
	return []netip.Addr{address}, err
}

// Overlays records what a daemon tells its host about overlay networks. It implements overlay.Host.
type Overlays struct {
	mu        sync.Mutex
	clusters  map[string]network.Overlay
	endpoints map[string]map[string]network.Endpoint
}

// Overlay returns the state of the overlay with that network ID; it is zero if the host has none.
func (o *Overlays) Overlay(id string) (network.Overlay, map[string]network.Endpoint) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.clusters[id], maps.Clone(o.endpoints[id])
}

// SetOverlay implements overlay.Host.
func (o *Overlays) SetOverlay(_ context.Context, id string, cluster network.Overlay, endpoints map[string]network.Endpoint) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.clusters == nil {
		o.clusters, o.endpoints = map[string]network.Overlay{}, map[string]map[string]network.Endpoint{}
	}
	o.clusters[id] = cluster
	if endpoints != nil {
		o.endpoints[id] = endpoints
	}
}

// UpdateEndpoints implements overlay.Host.
func (o *Overlays) UpdateEndpoints(_ context.Context, id string, changed map[string]network.Endpoint) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.Copy(o.endpoints[id], changed)
	maps.DeleteFunc(o.endpoints[id], func(_ string, e network.Endpoint) bool { return e.Key == "" })
}

// ForgetOverlay implements overlay.Host.
func (o *Overlays) ForgetOverlay(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.clusters, id)
	delete(o.endpoints, id)
}

// RouteSource implements overlay.Host. No host has routes.
func (*Overlays) RouteSource(...netip.Addr) netip.Addr { return netip.Addr{} }

// UnderlayMTU implements overlay.Host. Every host has jumbo frames.
func (*Overlays) UnderlayMTU(netip.Addr) (int, error) { return 9000, nil }
