package guard

import (
	"cmp"
	"errors"
	"net/netip"
	"time"
)

// enforceAll brings the host and the records in line with the leases. The caller holds g.mu.
func (g *Guard) enforceAll() {
	defer g.save()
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
	e.forced = e.forced && now >= deadline
	if e.forced {
		deadline = now.Truncate(e.Timeout.RenewInterval()) + e.Timeout.Term()
	}
	if deadline != e.written {
		for _, f := range e.fences {
			problems = errors.Join(problems, f.SetDeadline(deadline))
		}
		for _, a := range e.addresses {
			if now < deadline {
				g.setLifetime(a, (deadline - now + time.Second - 1).Truncate(time.Second), e.expired) // the kernel counts whole seconds
			}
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
	case deadline == 0 && now < g.started+firstRenewalTimeout: // without a link, a predecessor leaves no deadline
		return problems
	case !e.expired:
		g.cfg.Log.Warn("lease expired; freezing the container", "id", id)
		for _, a := range e.addresses { // only once, because each call prolongs the address
			g.setLifetime(a, time.Second, false)
		}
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
		err = cmp.Or(err, g.cfg.Host.Unfence(link))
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
