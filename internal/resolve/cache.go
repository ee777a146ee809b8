package resolve

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
)

const (
	// queryTimeout limits one query of the resolver. By default, the resolver waits five seconds for each dead name server.
	queryTimeout = 30 * time.Second
	// queryGrace is how long after the start of a query its callers continue with the cached addresses.
	queryGrace = 100 * time.Millisecond
	// unusedTimeout is how long a name stays in the cache without a use, while the process runs.
	unusedTimeout = time.Hour
	// saveRetryInterval is the time between two attempts to write the file.
	saveRetryInterval = 10 * time.Second
)

// CacheConfig configures a Cache. Only Lookup is required.
type CacheConfig struct {
	// Lookup is the resolver behind the cache.
	Lookup Func
	// File is where Load and Run keep the cache.
	File string
	// IsOwn reports whether this server is configured to listen on a name.
	IsOwn func(name string) bool
	// Interfaces returns the addresses of this host.
	Interfaces func() ([]net.Addr, error)
	Log        *slog.Logger
}

// A Cache has the IP addresses of the host names of members, so that members need DNS only to find a new address.
//
// The resolver's answer is only a candidate. An address becomes the verified one when the member has proved its key there
// or, for a name of this server, when this host has the address. A failed lookup or a wrong answer therefore never replaces
// an address that works.
//
// Connect, ConnectMember, Follow, SetMeshPaths, Suggest and Verified accept a nil Cache, which leaves name resolution to the dialer.
type Cache struct {
	cfg CacheConfig
	// changed wakes Run.
	changed chan struct{}

	mu      sync.Mutex
	entries map[string]*entry // by name
}

// A record is the part of an entry that is saved.
type record struct {
	// Verified is the zero value until an address was verified.
	Verified netip.Addr `json:"verified,omitzero"`
	// Answer is the result of the last successful query.
	Answer []netip.Addr `json:"answer,omitempty"`
	// Mesh and MeshHasWon are set in place of the others, in the entry of a member's ID; see ConnectMember.
	Mesh       MeshPath `json:"mesh,omitzero"`
	MeshHasWon bool     `json:"mesh_has_won,omitempty"`
}

type entry struct {
	record
	// suggested is the argument of the last Suggest.
	suggested netip.Addr
	used      time.Time
	// running is the query in progress; nil if there is none.
	running *query
	// failing is true if the last query has failed.
	failing bool
}

// A query is one call of the resolver, which all users of a name share. It outlives them, so that the answer of a slow
// resolver serves the next attempt.
type query struct {
	began time.Time
	done  chan struct{}
	err   error // set before done is closed
}

// NewCache returns an empty Cache.
func NewCache(cfg CacheConfig) *Cache {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Cache{cfg: cfg, changed: make(chan struct{}, 1)}
}

// Load reads the file, before the first use. A missing file is no error. After an error the Cache works without the records.
func (c *Cache) Load() error {
	var saved map[string]record
	if err := durable.ReadJSON(c.cfg.File, &saved); err != nil {
		return durable.IgnoreMissing(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, r := range saved {
		r.Answer = collect.Filter(r.Answer, netip.Addr.IsValid)
		collect.Put(&c.entries, name, &entry{record: r, used: time.Now()})
	}
	return nil
}

// Run writes the file after each change, until ctx ends. No connection waits for the disk.
func (c *Cache) Run(ctx context.Context) {
	for failing := false; ctx.Err() == nil; {
		select {
		case <-c.changed:
		case <-ctx.Done():
			if len(c.changed) == 0 {
				return
			}
		}
		err := durable.WriteJSON(c.cfg.File, c.prune())
		if err != nil && !failing {
			c.cfg.Log.Warn("cannot save the IP addresses of members; retrying", "err", err)
		}
		failing = err != nil
		if failing {
			wait.Notify(c.changed)
			wait.Sleep(ctx, saveRetryInterval)
		}
	}
}

// prune drops the unused names, and returns the records of the others.
func (c *Cache) prune() map[string]record {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(_ string, e *entry) bool { return time.Since(e.used) > unusedTimeout && !e.Mesh.Address.IsValid() })
	return collect.MapValues(c.entries, func(e *entry) record { return e.record })
}

// update calls change with the entry of a name, under the lock.
func (c *Cache) update(name string, change func(*entry)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := collect.Entry(&c.entries, name)
	before := e.record
	e.used = time.Now()
	change(e)
	if e.Verified != before.Verified || e.MeshHasWon != before.MeshHasWon || !slices.Equal(e.Answer, before.Answer) {
		wait.Notify(c.changed)
	}
}

// get returns a copy of the entry of a name.
func (c *Cache) get(name string) (copied entry) {
	c.update(name, func(e *entry) { copied = *e })
	return copied
}

// candidates returns all addresses at which the server may be, the resolver's answer first.
func (e entry) candidates() []netip.Addr {
	return collect.Filter(collect.Union(slices.Clone(e.Answer), e.Verified, e.suggested), netip.Addr.IsValid)
}

func (c *Cache) setVerified(name string, ip netip.Addr) {
	var before netip.Addr
	c.update(name, func(e *entry) { before, e.Verified = e.Verified, ip })
	if before.IsValid() && before != ip {
		c.cfg.Log.Info("a member's host name has a new IP address", "name", name, "address", ip, "previous", before)
	}
}

// Verified returns the verified IP address of the name in host:port; the zero value if there is none.
func (c *Cache) Verified(address string) netip.Addr {
	name := Name(address)
	if c == nil || name == "" {
		return netip.Addr{}
	}
	return c.get(name).Verified
}

// Suggest adds a last candidate for the name in host:port, such as the source of a connection from that member. It replaces
// the previous suggestion.
func (c *Cache) Suggest(address string, ip netip.Addr) {
	if name := Name(address); c != nil && name != "" && ip.IsValid() {
		c.update(name, func(e *entry) { e.suggested = ip.Unmap() })
	}
}

// query returns the query in progress for a name. It starts one if there is none.
func (c *Cache) query(name string) (q *query) {
	c.update(name, func(e *entry) {
		if e.running == nil {
			e.running = &query{began: time.Now(), done: make(chan struct{})}
			go c.runQuery(name, e.running)
		}
		q = e.running
	})
	return q
}

func (c *Cache) runQuery(name string, q *query) {
	defer close(q.done)
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	var found []netip.Addr
	found, q.err = c.cfg.Lookup.Addresses(ctx, name)
	newFailure := false
	c.update(name, func(e *entry) {
		newFailure = q.err != nil && !e.failing && e.Verified.IsValid()
		e.running = nil
		e.failing = q.err != nil
		if q.err == nil {
			e.Answer = found
		}
	})
	if newFailure {
		c.cfg.Log.Warn("cannot resolve a member's host name; using its last IP address", "name", name, "err", q.err)
	}
}

// graceOver fires when the callers of q stop waiting for it.
func (q *query) graceOver() <-chan time.Time {
	return time.After(time.Until(q.began.Add(queryGrace)))
}

// failure returns the error for a name without any address, after q or the caller's context has ended.
func (q *query) failure(name string) error {
	if wait.IsClosed(q.done) && q.err != nil {
		return q.err
	}
	return &net.DNSError{Name: name, Err: "i/o timeout", IsTimeout: true}
}

// refresh queries the resolver, and returns the entry of a name with at least one of Answer and Verified. It waits longer
// than queryGrace, and fails, only if the entry has neither.
func (c *Cache) refresh(ctx context.Context, name string) (entry, error) {
	q := c.query(name)
	var graceOver <-chan time.Time
	if c.get(name).resolved() {
		graceOver = q.graceOver()
	}
	select {
	case <-q.done:
	case <-graceOver:
	case <-ctx.Done():
	}
	e := c.get(name)
	if !e.resolved() {
		return e, q.failure(name)
	}
	return e, nil
}

func (r record) resolved() bool { return len(r.Answer) > 0 || r.Verified.IsValid() }

// Lookup is the Func of the cache. It returns the resolver's last answer, unless the verified address contradicts that.
func (c *Cache) Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if c.cfg.IsOwn != nil && c.cfg.IsOwn(host) {
		return c.lookupOwn(ctx, host)
	}
	e, err := c.refresh(ctx, host)
	if e.Verified.IsValid() && !slices.Contains(e.Answer, e.Verified) {
		return []netip.Addr{e.Verified}, nil
	}
	return slices.Clone(e.Answer), err
}
