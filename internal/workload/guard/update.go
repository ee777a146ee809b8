package guard

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	"incusd/internal/state/lease"
)

// Update applies the daemon's knowledge. When it returns, the fences are attached, except for instances with a Problem.
func (g *Guard) Update(u Update) (Report, error) {
	if err := g.peers.set(u); err != nil {
		return nil, err
	}
	g.apply(u)
	g.awaitSaved(u.Shortest)
	return g.report(), nil
}

func (g *Guard) apply(u Update) {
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
		e := g.observe(i, u.Timeout, unsupported)
		e.problem = errors.Join(e.problem, g.attach(e, i.Links))
	}
	g.setAddresses(u.Floating)
	g.enforceAll()
	for _, i := range u.Instances {
		// A container that another member owns keeps its closed fences until it is unplugged.
		if e := g.leases[i.ID]; e != nil && i.Stopped && i.Row != nil && i.Row.Owner != g.member && e.Holder == "" {
			g.drop(i.ID, e)
		}
	}
	g.save()
}

// setAddresses gives each entry its floating addresses. An address that passes to an unfenced instance on this host becomes
// permanent. One that leaves the host is not touched: the daemon is removing it, and a change could add it again.
func (g *Guard) setAddresses(floating map[string][]netip.Addr) {
	for id, e := range g.leases {
		if slices.Equal(e.addresses, floating[id]) {
			continue
		}
		for other, addresses := range floating {
			for _, a := range addresses {
				if next := g.leases[other]; slices.Contains(e.addresses, a) && (next == nil || !next.Fenced) && other != id {
					g.setLifetime(a, 0, e.expired)
				}
			}
		}
		e.addresses, e.written = floating[id], -1
	}
}

// observe applies the row of an instance to its entry, which it creates if necessary.
func (g *Guard) observe(i Instance, timeout lease.Timeout, unsupported error) *entry {
	e := g.leases[i.ID]
	if e == nil {
		e = &entry{Owner: lease.Owner{Member: g.member}}
		g.leases[i.ID] = e
	}
	e.command, e.problem, e.forced = lease.Command{}, nil, e.forced || i.Force
	if i.Row == nil {
		return e
	}
	before := e.Timeout
	command, ok := e.Observe(*i.Row)
	e.Fenced = e.Fenced || ok // a claimed row whose record was lost
	if i.Arm && unsupported != nil {
		e.problem = fmt.Errorf("the fence does not work on this member: %w", unsupported)
	} else if i.Arm {
		command, ok = e.Arm(*i.Row, timeout, g.cfg.Host.Now())
	} else if i.Shorten && !ok {
		command, ok = e.Shorten(*i.Row, timeout, g.cfg.Host.Now())
	}
	if e.Timeout.Less(before) { // the next regular round may be too late
		g.renewSoon()
	}
	if ok {
		e.command = command
	}
	e.forced = e.forced && (i.Row.Owner == g.member || i.Row.Seq < e.Seq)
	return e
}

// attach gives a fenced instance a fence on each of its links.
func (g *Guard) attach(e *entry, links []Link) (problems error) {
	for link, f := range e.fences {
		if !slices.Contains(links, link) {
			f.Close()
			delete(e.fences, link)
		}
	}
	first := !e.known
	e.known, e.links, e.written = true, links, -1
	if !e.Fenced {
		return nil
	}
	if e.fences == nil {
		e.fences = map[Link]Fence{}
	}
	for _, link := range links {
		if e.fences[link] != nil {
			continue
		}
		f, err := g.cfg.Host.Fence(link, e.Deadline)
		if errors.Is(err, syscall.ENODEV) { // the container has stopped since the daemon listed its links
			continue
		} else if err != nil {
			problems = errors.Join(problems, fmt.Errorf("fence %s: %w", link.Name, err))
			continue
		}
		e.fences[link] = f
		if earlier, err := f.Deadline(); err == nil && first && !e.forced {
			e.Inherit(earlier, g.cfg.Host.Now())
		}
	}
	if first || !e.Allowed(g.cfg.Host.Now()) {
		g.renewSoon()
	}
	return problems
}

// report returns the status of all leases, with the commands of the last Update.
func (g *Guard) report() Report {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, report := g.cfg.Host.Now(), make(Report, len(g.leases))
	for id, e := range g.leases {
		s := Status{Record: Record{e.OwnerRecord, e.forced}, Known: e.known, Remaining: e.Deadline - now}
		saved := g.saved.Member == g.member && g.saved.Leases[id].OwnerRecord == e.OwnerRecord
		switch {
		case e.problem != nil:
			s.Problem = e.problem.Error()
		case e.command.Verb != lease.Arm && e.command.Verb != lease.Shorten:
			s.Command = e.command
		case e.written != e.Deadline && !e.forced: // the holder would rely on a deadline that the kernel does not have
			s.Problem = "cannot set the deadline of the fence"
		case saved:
			s.Command = e.command
		case g.saveErr != nil && e.command.Verb == lease.Arm: // an armed lease just keeps its Timeout
			s.Problem = "save the lease records: " + g.saveErr.Error()
		}
		report[id], e.command = s, lease.Command{}
	}
	return report
}
