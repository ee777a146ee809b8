package guard

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/resolve"
	"incusd/internal/state/lease"
)

const (
	// enforceInterval is the longest delay between an expiry and the freeze.
	enforceInterval = 250 * time.Millisecond
	// firstRenewalTimeout is how long a new guard waits before it freezes a container whose deadline it does not know.
	firstRenewalTimeout = 2 * time.Second
)

// Config has the dependencies of a Guard. All but Names are required.
type Config struct {
	// Dir has the records. Only one Guard may use it at a time.
	Dir  string
	Host Host
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Names resolves the host names of members. If it is nil, Dial does.
	Names *resolve.Cache
	Log   *slog.Logger
}

// A Guard has the leases of one host.
type Guard struct {
	cfg     Config
	started lease.Time
	peers   *peers
	// due makes Run renew at once.
	due chan struct{}
	// write saves the records. It is called without mu.
	write func(records) error

	mu     sync.Mutex
	member string
	leases map[string]*entry // by instance ID
	// saved is the content of the file, and saveErr the result of the last write. writing is nil unless one is in progress.
	saved   records
	saveErr error
	writing chan struct{}
}

// An entry is the lease of one instance.
type entry struct {
	lease.Owner
	forced bool
	// known says that an Update has described the instance. Until then its fences are left alone.
	known     bool
	links     []Link
	fences    map[Link]Fence
	addresses []netip.Addr
	// written is the deadline of the fences.
	written lease.Time
	// thawed says that the container is known not to be suspended, and expired that its expiry has been logged.
	thawed, expired bool
	command         lease.Command
	problem         error
}

// New returns a Guard with the records of its predecessor.
func New(cfg Config) *Guard {
	saved, err := readRecords(cfg.Dir)
	if err != nil { // the daemon sends the armed rows again
		cfg.Log.Error("ignoring damaged lease records", "err", err)
	}
	g := &Guard{
		cfg: cfg, started: cfg.Host.Now(), peers: newPeers(cfg.Dial, cfg.Names), due: make(chan struct{}, 1),
		member: saved.Member, leases: map[string]*entry{}, saved: saved,
		write: func(r records) error { return r.write(cfg.Dir) },
	}
	for id, r := range saved.Leases {
		g.leases[id] = &entry{Owner: lease.Owner{Member: saved.Member, OwnerRecord: r.OwnerRecord}, forced: r.Forced}
	}
	return g
}

// Run renews and enforces the leases until ctx ends. The fences keep their deadlines afterwards.
func (g *Guard) Run(ctx context.Context) {
	defer g.peers.pool.Close()
	defer g.awaitSaved(lease.DefaultTimeout)
	var rounds sync.WaitGroup
	defer rounds.Wait()
	renew, enforce := time.NewTicker(g.shortest().RenewInterval()), time.NewTicker(enforceInterval)
	defer renew.Stop()
	defer enforce.Stop()
	begin := func() {
		interval := g.shortest().RenewInterval()
		renew.Reset(interval)
		rounds.Go(func() { g.renew(ctx, interval) })
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-renew.C:
			begin()
		case <-g.due:
			begin()
		case <-enforce.C:
			g.mu.Lock()
			g.enforceAll()
			g.mu.Unlock()
		}
	}
}

// renewSoon makes Run begin a round. It does not block.
func (g *Guard) renewSoon() {
	wait.Notify(g.due)
}

// shortest returns the Timeout that sets the pace of the renewals. No Timeout has a slower one than the default.
func (g *Guard) shortest() lease.Timeout {
	g.mu.Lock()
	defer g.mu.Unlock()
	shortest := lease.DefaultTimeout
	for _, e := range g.leases {
		shortest = lease.Shorter(shortest, e.Timeout)
	}
	return shortest
}

// Idle reports whether the guard has no leases, and no records to write.
func (g *Guard) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.leases) == 0 && g.writing == nil
}

// instances returns the IDs of the instances that have a lease.
func (g *Guard) instances() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Keys(g.leases))
}
