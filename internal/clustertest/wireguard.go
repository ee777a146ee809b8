package clustertest

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/host/wireguard"
)

// WireGuard is a mesh interface that carries only probes. The zero value is that of a host that cannot have one.
type WireGuard struct {
	implementation atomic.Pointer[string]
	// Blocked makes this host's probes fail.
	Blocked atomic.Bool
}

// Install gives the host an implementation: api.MeshKernel or api.MeshUserspace.
func (w *WireGuard) Install(implementation string) { w.implementation.Store(&implementation) }

// Ensure implements mesh.Host.
func (w *WireGuard) Ensure(_ context.Context, cfg wireguard.Config) (wireguard.Device, error) {
	implementation := w.implementation.Load()
	if implementation == nil {
		return wireguard.Device{}, api.Errorf(api.DriverUnavailable, "The kernel has no WireGuard")
	}
	return wireguard.Device{Name: "iwg0", Implementation: *implementation, Port: cfg.Port}, nil
}

// Ping implements mesh.Host.
func (w *WireGuard) Ping(ctx context.Context, _ netip.Addr, targets []netip.Addr, _ int) (map[netip.Addr]time.Duration, error) {
	if w.implementation.Load() == nil {
		return nil, api.DriverUnavailable
	}
	roundTrips := map[netip.Addr]time.Duration{}
	if w.Blocked.Load() {
		wait.Sleep(ctx, time.Second)
		return roundTrips, nil
	}
	for _, target := range targets {
		roundTrips[target] = time.Millisecond
	}
	return roundTrips, nil
}

// Apply implements mesh.Host.
func (*WireGuard) Apply([]wireguard.Change) error { return nil }

// Remove implements mesh.Host.
func (*WireGuard) Remove(context.Context) error { return nil }

// Unroute implements mesh.Host.
func (*WireGuard) Unroute(netip.Prefix) {}
