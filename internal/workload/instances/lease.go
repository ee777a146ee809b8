package instances

import (
	"context"
	"errors"

	"incusd/internal/host/network"
	"incusd/internal/state"
)

// Leases has the failover leases of this member; *failover.Service implements it.
type Leases interface {
	// Admit returns when a container may start or resume. With force it may do so without a lease.
	Admit(ctx context.Context, i *state.Instance, force bool) error
	// Plugged attaches the packet fence to a new interface of a protected container.
	Plugged(ctx context.Context, id string) error
	// Leased reports whether the instance has a valid lease.
	Leased(id string) bool
	// Expired reports whether the instance is off the network for lack of a lease.
	Expired(id string) bool
}

// admit refuses to run a protected instance without a lease, unless the current request forces it.
func (r *runner) admit(ctx context.Context, i *state.Instance) error {
	return r.cfg.Leases.Admit(ctx, i, r.op.unleased)
}

// plugFenced creates the host side of a NIC, with its ACLs and its packet fence. The other end is down until the container
// receives it.
func (h *host) plugFenced(ctx context.Context, n network.NIC) (network.Plugged, error) {
	h.cfg.ACLs.Refresh(ctx)
	plugged, err := h.cfg.NICs.Plug(ctx, n)
	if err != nil {
		return plugged, err
	}
	if err := h.cfg.Leases.Plugged(ctx, n.Container); err != nil {
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		return network.Plugged{}, errors.Join(err, h.cfg.NICs.Unplug(ctx, n.Container, n.Device))
	}
	return plugged, nil
}
