package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"incusd/internal/lease"
)

// enforceInterval is the longest delay between an expiry and the freeze.
const enforceInterval = 250 * time.Millisecond

// A Host has the clock, interfaces and containers of the guard's host. No method may block for long.
type Host interface {
	Now() lease.Time
	// Check reports why the host cannot load a fence.
	Check() error
	// Fence returns the fence of a link. If it has none, Fence attaches one with this deadline.
	Fence(link string, deadline lease.Time) (Fence, error)
	Unfence(link string) error
	// Suspend freezes a container until Resume. Both are idempotent, and succeed for a stopped container.
	Suspend(container string) error
	Resume(container string) error
	// SetLifetime makes a floating address expire, or never if lifetime is 0. It restores an address that has expired only
	// if restore is set.
	SetLifetime(a netip.Addr, lifetime time.Duration, restore bool) error
}

// A Fence is a handle of the fence on one link; *fence.Fence implements it.
type Fence interface {
	Deadline() (lease.Time, error)
	SetDeadline(lease.Time) error
	Close() error
}

// Config has the dependencies of a Guard. All are required.
type Config struct {
	// Dir has the records. Only one Guard may use it at a time.
	Dir  string
	Host Host
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Log  *slog.Logger
}

// A Guard has the leases of one host.
type Guard struct {
	cfg     Config
	started lease.Time
	peers   *peers
	// due makes Run renew at once.
	due chan struct{}

	mu     sync.Mutex
	member string
	leases map[string]*entry // by instance ID
	saved  records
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
		cfg: cfg, started: cfg.Host.Now(), peers: newPeers(cfg.Dial), due: make(chan struct{}, 1),
		member: saved.Member, leases: map[string]*entry{}, saved: saved,
	}
	for id, r := range saved.Leases {
		g.leases[id] = &entry{Owner: lease.Owner{Member: saved.Member, OwnerRecord: r.OwnerRecord}, forced: r.Forced}
	}
	return g
}

// Run renews and enforces the leases until ctx ends. The fences keep their deadlines afterwards.
func (g *Guard) Run(ctx context.Context) {
	defer g.peers.pool.Close()
	var rounds sync.WaitGroup
	defer rounds.Wait()
	renew, enforce := time.NewTicker(lease.RenewInterval), time.NewTicker(enforceInterval)
	defer renew.Stop()
	defer enforce.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-renew.C:
			rounds.Go(func() { g.renew(ctx) })
		case <-g.due:
			rounds.Go(func() { g.renew(ctx) })
		case <-enforce.C:
			g.mu.Lock()
			g.enforceAll()
			g.mu.Unlock()
		}
	}
}

// Idle reports whether the guard has no leases.
func (g *Guard) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.leases) == 0
}

// Update applies the daemon's knowledge. When it returns, the records are on disk and the fences are attached, except for
// instances with a Problem.
func (g *Guard) Update(u Update) (Report, error) {
	if err := g.peers.set(u); err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.member != u.Member { // the sequence numbers of another membership mean nothing
		g.member = u.Member
		for _, e := range g.leases {
			e.Owner = lease.Owner{Member: u.Member, OwnerRecord: lease.OwnerRecord{Fenced: e.Fenced}}
		}
	}
	var unsupported error
	if slices.ContainsFunc(u.Instances, func(i Instance) bool { return i.Arm }) {
		unsupported = g.cfg.Host.Check()
	}
	for _, i := range u.Instances {
		g.observe(i, unsupported)
	}
	unsaved := g.save()
	for _, i := range u.Instances {
		e := g.leases[i.ID]
		if e.problem = errors.Join(e.problem, g.attach(e, i)); e.command.Verb == lease.Arm {
			e.problem = errors.Join(e.problem, unsaved)
		}
	}
	g.enforceAll()
	report := g.report()
	for _, i := range u.Instances {
		// A container that another member owns keeps its closed fences until it is unplugged.
		if e := g.leases[i.ID]; e != nil && i.Stopped && i.Row != nil && i.Row.Owner != g.member && e.Holder == "" {
			g.drop(i.ID, e)
			delete(report, i.ID)
		}
	}
	if len(u.Instances) > 0 {
		_ = g.save() // a record too many is dropped again by the next guard
	}
	return report, nil
}

// observe changes the entry of an instance, in memory.
func (g *Guard) observe(i Instance, unsupported error) {
	e := g.leases[i.ID]
	if e == nil {
		e = &entry{Owner: lease.Owner{Member: g.member}}
		g.leases[i.ID] = e
	}
	e.command, e.problem, e.forced = lease.Command{}, nil, e.forced || i.Force
	if i.Row == nil {
		return
	}
	command, ok := e.Observe(*i.Row)
	e.Fenced = e.Fenced || ok // a claimed row whose record was lost
	if i.Arm && unsupported != nil {
		e.problem = fmt.Errorf("the kernel cannot load the fence: %w", unsupported)
	} else if i.Arm {
		command, ok = e.Arm(*i.Row, g.cfg.Host.Now())
	}
	if ok {
		e.command = command
	}
	e.forced = e.forced && (i.Row.Owner == g.member || i.Row.Seq < e.Seq)
}

// save writes the records if they have changed. If that fails, the changes are undone, as if the rows had not been seen.
func (g *Guard) save() error {
	next := records{Member: g.member, Leases: make(map[string]Record, len(g.leases))}
	for id, e := range g.leases {
		next.Leases[id] = Record{e.OwnerRecord, e.forced}
	}
	if maps.Equal(next.Leases, g.saved.Leases) && (next.Member == g.saved.Member || len(next.Leases) == 0) {
		return nil
	}
	err := next.write(g.cfg.Dir)
	if err == nil {
		g.saved = next
		return nil
	}
	for id, e := range g.leases {
		before := g.saved.Leases[id].OwnerRecord
		// An armed row is obeyed even without a record.
		if g.saved.Member == g.member && (before.Fenced || e.command.Verb == lease.Arm) {
			e.OwnerRecord = before
		}
	}
	return fmt.Errorf("save the lease records: %w", err)
}

// attach gives a fenced instance a fence on each of its links.
func (g *Guard) attach(e *entry, i Instance) (problems error) {
	for link, f := range e.fences {
		if !slices.Contains(i.Links, link) {
			f.Close()
			delete(e.fences, link)
		}
	}
	for _, a := range e.addresses {
		if !slices.Contains(i.Addresses, a) && !e.expired { // it may stay on this host for another instance
			g.setLifetime(a, 0, false)
		}
	}
	first := !e.known
	e.known, e.links, e.addresses, e.written = true, i.Links, i.Addresses, -1
	if !e.Fenced {
		return nil
	}
	if e.fences == nil {
		e.fences = map[Link]Fence{}
	}
	for _, link := range i.Links {
		if e.fences[link] != nil {
			continue
		}
		f, err := g.cfg.Host.Fence(link.Name, e.Deadline)
		if err != nil {
			problems = errors.Join(problems, err)
			continue
		}
		e.fences[link] = f
		if earlier, err := f.Deadline(); err == nil && first && e.Holder != "" && !e.forced { // the predecessor's renewal
			e.Deadline = max(e.Deadline, earlier)
		}
	}
	if first || !e.Allowed(g.cfg.Host.Now()) {
		select {
		case g.due <- struct{}{}:
		default:
		}
	}
	return problems
}

func (g *Guard) report() Report {
	now, report := g.cfg.Host.Now(), make(Report, len(g.leases))
	for id, e := range g.leases {
		s := Status{Record: Record{e.OwnerRecord, e.forced}, Known: e.known, Remaining: e.Deadline - now}
		if e.problem != nil {
			s.Problem = e.problem.Error()
		} else {
			s.Command = e.command
		}
		report[id], e.command = s, lease.Command{}
	}
	return report
}

func (g *Guard) enforceAll() {
	for id, e := range g.leases {
		switch {
		case !e.known:
		case e.Fenced:
			if err := g.enforce(id, e); err != nil {
				g.cfg.Log.Debug("cannot enforce a lease; retrying", "id", id, "err", err)
			}
		case e.problem == nil:
			g.release(id, e)
		}
	}
}

// enforce writes the deadline into the fences, and freezes or thaws the container.
func (g *Guard) enforce(id string, e *entry) (problems error) {
	now, deadline := g.cfg.Host.Now(), e.Deadline
	if e.forced = e.forced && now >= deadline; e.forced {
		deadline = now.Truncate(lease.RenewInterval) + lease.Term
	}
	if deadline != e.written {
		for _, f := range e.fences {
			problems = errors.Join(problems, f.SetDeadline(deadline))
		}
		for _, a := range e.addresses {
			g.setLifetime(a, max(deadline-now, time.Second), e.expired && now < deadline)
		}
		if problems == nil {
			e.written = deadline
		}
	}
	switch {
	case now < deadline:
		if e.expired {
			g.cfg.Log.Info("lease renewed; resuming the container", "id", id)
		}
		e.expired = false
		return errors.Join(problems, g.thaw(id, e))
	case deadline == 0 && now < g.started+lease.RenewInterval: // without a link, a predecessor leaves no deadline
		return problems
	case !e.expired:
		g.cfg.Log.Warn("lease expired; freezing the container", "id", id)
	}
	e.expired, e.thawed = true, false
	return errors.Join(problems, g.cfg.Host.Suspend(id))
}

func (g *Guard) thaw(id string, e *entry) (err error) {
	if !e.thawed {
		err = g.cfg.Host.Resume(id)
		e.thawed = err == nil
	}
	return err
}

// release removes the fences of an instance that needs no lease any more, and forgets it.
func (g *Guard) release(id string, e *entry) {
	var err error
	for _, link := range e.links {
		err = cmp.Or(err, g.cfg.Host.Unfence(link.Name))
	}
	for _, a := range e.addresses {
		g.setLifetime(a, 0, e.expired)
	}
	if err = cmp.Or(err, g.thaw(id, e)); err != nil {
		g.cfg.Log.Debug("cannot release a container; retrying", "id", id, "err", err)
		return
	}
	g.drop(id, e)
}

func (g *Guard) drop(id string, e *entry) {
	for _, f := range e.fences {
		f.Close()
	}
	delete(g.leases, id)
}

func (g *Guard) setLifetime(a netip.Addr, lifetime time.Duration, restore bool) {
	if err := g.cfg.Host.SetLifetime(a, lifetime, restore); err != nil {
		g.cfg.Log.Debug("cannot set the lifetime of a floating address", "address", a, "err", err)
	}
}
