package failover

import (
	"context"
	"crypto/tls"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/internal/peer"

	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/resolve"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// storeTimeout bounds a read or a proposal.
const storeTimeout = 3 * time.Second

// passInterval is the time between two passes of a loop. Each step of a takeover may wait for a pass.
func passInterval(view *state.View) time.Duration {
	return min(view.FailoverTimeout().RenewInterval()/2, 500*time.Millisecond)
}

// Guard is this host's guard; *guard.Process implements it. Its methods are not called concurrently.
type Guard interface {
	// Update starts the guard if necessary.
	Update(ctx context.Context, u guard.Update) (guard.Report, error)
	Disconnect()
}

// Config has the dependencies of a Service. All but Names are required.
type Config struct {
	controller.Env
	// Dir has the records of the guard and of the holder. It is created when it is needed.
	Dir string
	// Ballast makes room for a claim on a full disk.
	Ballast durable.Ballast
	Guard   Guard
	// Links returns the host side of a container's interfaces. It fails if one has none, and then returns the others.
	Links func(container string) ([]guard.Link, error)
	// Stopped reports whether a container is known to have no processes.
	Stopped func(container string) bool
	// Floating returns the floating addresses that a member has for its instances, by instance ID.
	Floating func(view *state.View, member string) map[string][]netip.Addr
	// Obstacle returns why this host could not start another member's instance now, or "".
	Obstacle func(ctx context.Context, view *state.View, r *state.Replication) string
	// OnRenewal is called when an instance that had no valid lease has one again, or needs none any more.
	OnRenewal func()
	// Own returns this server's certificate, and Peer the transport to another member.
	Own  func() *tls.Certificate
	Peer peer.Transports
	// Names has the IP addresses of members, which the guard gets with each update.
	Names *resolve.Cache
}

// A Service is the owner's and the holder's side of the leases on one member.
type Service struct {
	*Owner
	*Holder
}

// New returns a Service with the records of the previous daemon.
func New(cfg Config) *Service {
	retiring := new(atomic.Bool)
	return &Service{newOwner(cfg, retiring), newHolder(cfg, retiring)}
}

// Run maintains the leases until ctx ends. The guard keeps running afterwards.
func (s *Service) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { repeat(ctx, s.Holder.cfg, s.Holder.pass) })
	loops.Go(func() { repeat(ctx, s.Holder.cfg, s.Holder.survey) })
	loops.Go(func() { s.Holder.commitSuspensions(ctx) })
	repeat(ctx, s.Owner.cfg, s.Owner.pass)
	loops.Wait()
	s.Owner.disconnect()
}

// repeat calls pass at every passInterval. After a pass that had nothing to attend to, it first waits for a change.
// Unlike a controller.Loop it also waits out the interval after that change; the timing of a takeover counts on that.
func repeat(ctx context.Context, cfg Config, pass func(context.Context, *state.View) (busy bool, err error)) {
	var lastError controller.LastError
	for ctx.Err() == nil {
		view := cfg.Store.Local()
		busy, err := pass(ctx, view.View)
		if lastError.IsNew(err) && ctx.Err() == nil {
			cfg.Log.Warn("cannot maintain the failover leases; retrying", "err", err)
		}
		if !busy && err == nil {
			select {
			case <-view.Watch():
			case <-ctx.Done():
			}
		}
		wait.Sleep(ctx, passInterval(view.View))
	}
}

func (c Config) read(ctx context.Context) (*state.View, error) {
	view, err := c.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return nil, err
	}
	return view.View, nil
}

// propose commits changes in one command. An unknown outcome needs no care, because each names the row that it expects.
func (c Config) propose(ctx context.Context, changes []state.LeaseChange) error {
	if len(changes) == 0 {
		return nil
	}
	return c.ProposeWithin(ctx, storeTimeout, state.KindLeaseChange, state.LeaseChanges{Member: c.Store.ID(), Changes: changes}, nil)
}

func change(r *state.Replication, verb lease.Verb) state.LeaseChange {
	c := state.LeaseChange{Instance: r.Instance}
	c.Verb, c.Seq = verb, r.Protection.Seq
	return c
}

// readers returns the members that guards ask for reads: the voters and the standbys, which may become voters while a
// guard has no daemon.
func readers(view *state.View) []*state.Member {
	return slices.DeleteFunc(view.Members(), func(m *state.Member) bool { return m.Role == state.RoleSpare })
}
