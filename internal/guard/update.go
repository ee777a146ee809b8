package guard

import (
	"errors"
	"fmt"
	"slices"

	"incusd/internal/lease"
)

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
