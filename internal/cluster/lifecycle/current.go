package lifecycle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Current delegates to the database in use, so that services are unaffected when it is replaced. Calls in flight on a
// replaced database fail. Before the database is open, methods that return an error fail with api.Unavailable.
type Current struct {
	store         atomic.Pointer[raftstore.Store]
	beforePropose func(*state.Command)
	// frozen is the database that refuses commands, and proposing counts the calls of Propose; see Freeze.
	frozen    atomic.Pointer[string]
	proposing atomic.Int64

	mu      sync.Mutex
	swapped chan struct{} // closed and replaced at each swap
}

// NewCurrent returns a Current without a database. beforePropose may amend each command that Propose is given.
func NewCurrent(beforePropose func(*state.Command)) *Current {
	return &Current{beforePropose: beforePropose, swapped: make(chan struct{})}
}

// Store returns the database in use; nil before it is open.
func (c *Current) Store() *raftstore.Store { return c.store.Load() }

func (c *Current) get() (*raftstore.Store, error) {
	if s := c.store.Load(); s != nil {
		return s, nil
	}
	return nil, errStarting()
}

func errStarting() error { return api.Errorf(api.Unavailable, "Daemon is starting up") }

// nextSwap returns a channel that is closed when the database is next replaced. A loop calls it before Store or Local, so
// that it misses no swap.
func (c *Current) nextSwap() chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.swapped
}

func (c *Current) notifySwap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.swapped)
	c.swapped = make(chan struct{})
}

// ID returns this server's member ID; "" before the store is open.
func (c *Current) ID() string {
	if s := c.store.Load(); s != nil {
		return s.ID()
	}
	return ""
}

// NameOf returns the name of a member, or its ID if it is unknown. It takes no lock.
func (c *Current) NameOf(id string) string {
	if s := c.store.Load(); s != nil {
		return s.NameOf(id)
	}
	return id
}

// IsMember reports whether the local view has a member with that ID. It returns true before the store is open.
func (c *Current) IsMember(id string) bool {
	view := c.Local()
	if !view.Loaded() {
		return true
	}
	_, ok := view.Member(id)
	return ok
}

// Contacts returns the state of the leader's connections to the members.
func (c *Current) Contacts(ctx context.Context) (raftstore.Contacts, error) {
	s, err := c.get()
	if err != nil {
		return raftstore.Contacts{}, err
	}
	return s.Contacts(ctx), nil
}

// Propose proposes cmd; see raftstore.Store.Propose.
func (c *Current) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	s, err := c.get()
	if err != nil {
		return state.Result{}, err
	}
	c.proposing.Add(1)
	defer c.proposing.Add(-1)
	if id := c.frozen.Load(); id != nil && *id == s.ID() {
		return state.Result{}, api.Errorf(api.Unavailable, "This server is joining a cluster with its data, and accepts no changes meanwhile").
			WithHint("try again when the join has ended; an interrupted one ends when the cluster is reachable")
	}
	c.beforePropose(&cmd)
	return s.Propose(ctx, cmd)
}

// Freeze makes Propose refuse all commands for the database in use, and waits for those in flight.
func (c *Current) Freeze(ctx context.Context) error {
	c.frozen.Store(new(c.ID()))
	for c.proposing.Load() > 0 {
		if !wait.Sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// Thaw undoes Freeze.
func (c *Current) Thaw() { c.frozen.Store(nil) }

// read calls one of the read methods of the database in use.
func (c *Current) read(
	ctx context.Context, method func(*raftstore.Store, context.Context) (*raftstore.View, error),
) (*raftstore.View, error) {
	s, err := c.get()
	if err != nil {
		return nil, err
	}
	return method(s, ctx)
}

// Read is linearizable; see raftstore.Store.Read.
func (c *Current) Read(ctx context.Context) (*raftstore.View, error) {
	return c.read(ctx, (*raftstore.Store).Read)
}

// Basis returns a view for preparing a command; see raftstore.Store.Basis.
func (c *Current) Basis(ctx context.Context) (*raftstore.View, error) {
	return c.read(ctx, (*raftstore.Store).Basis)
}

// ReadOrStale returns a view to describe; see raftstore.Store.ReadOrStale.
func (c *Current) ReadOrStale(ctx context.Context) (*raftstore.View, error) {
	return c.read(ctx, (*raftstore.Store).ReadOrStale)
}

// ReadOrOffline returns a view to act on; see raftstore.Store.ReadOrOffline.
func (c *Current) ReadOrOffline(ctx context.Context) (*raftstore.View, error) {
	return c.read(ctx, (*raftstore.Store).ReadOrOffline)
}

// MoveLeadership transfers leadership; see raftstore.Store.MoveLeadership.
func (c *Current) MoveLeadership(ctx context.Context, to string) (leader string, err error) {
	s, err := c.get()
	if err != nil {
		return "", err
	}
	return s.MoveLeadership(ctx, to)
}

// Departed calls raftstore.Store.Departed. It returns false before the store is open.
func (c *Current) Departed(ctx context.Context, m *state.Member) bool {
	s, err := c.get()
	return err == nil && s.Departed(ctx, m)
}

// Writable says whether changes can be made through this member; see raftstore.Store.Writable.
func (c *Current) Writable(ctx context.Context) error {
	s, err := c.get()
	if err != nil {
		return err
	}
	return s.Writable(ctx)
}

// ProbeWrite commits an entry without effect; see raftstore.Store.ProbeWrite.
func (c *Current) ProbeWrite(ctx context.Context) error {
	s, err := c.get()
	if err != nil {
		return err
	}
	return s.ProbeWrite(ctx)
}

// RoundTrip returns the longest round trip between members; 0 before the store is open.
func (c *Current) RoundTrip() time.Duration {
	if s := c.store.Load(); s != nil {
		return s.RoundTrip()
	}
	return 0
}

// BuildKnows is raftstore.Store.BuildKnows; 0 before the store is open.
func (c *Current) BuildKnows(id string) int {
	if s := c.store.Load(); s != nil {
		return s.BuildKnows(id)
	}
	return 0
}

// Leadership returns the leader's ID, and for how long this member has led; see raftstore.Store.Leadership.
func (c *Current) Leadership() (leader string, ledFor time.Duration) {
	if s := c.store.Load(); s != nil {
		return s.Leadership()
	}
	return "", 0
}

// Probe contacts a member; see raftstore.Store.Probe.
func (c *Current) Probe(ctx context.Context, id string) (time.Duration, error) {
	s, err := c.get()
	if err != nil {
		return 0, err
	}
	return s.Probe(ctx, id)
}

// Local returns the local view; an empty one before the store is open. The view's watch channels are also closed when the
// database is replaced.
func (c *Current) Local() *raftstore.View {
	for {
		s := c.store.Load()
		if s == nil {
			return c.unloadedView()
		}
		// A view taken after the replacement may have missed the wake-up.
		if view := s.Local(); c.store.Load() == s {
			return view
		}
	}
}

// unloadedView returns a view whose watch channels are closed when the database has been opened.
func (c *Current) unloadedView() *raftstore.View {
	swapped := c.nextSwap()
	if s := c.store.Load(); s != nil { // the swap may have been signaled on an earlier channel
		return s.Local()
	}
	return raftstore.UnloadedView(swapped)
}

// Excluded returns why this server is excluded from its cluster; nil if it is not.
func (c *Current) Excluded() *api.Error {
	if s := c.store.Load(); s != nil {
		return s.Excluded()
	}
	return nil
}
