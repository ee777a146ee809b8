package api

import (
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/placement"
)

// delegate returns the member that handles a request in place of this one, if this one is a witness; otherwise nil. It is
// for requests that need the storage pools, networks or images of the member that receives them.
func (s *Server) delegate(c *call) (*state.Member, error) {
	view := s.cfg.Store.Local()
	self, ok := s.self(view)
	switch {
	case !ok || !self.Witness:
		return nil, nil
	case c.caller.forwarded || c.caller.notification:
		return nil, self.CheckHost()
	}
	view, err := s.viewFor(c)
	if err != nil {
		return nil, err
	}
	return placement.Delegate(view, c.param("project"))
}

// delegated runs a handler on this member, or on its delegate if this member is a witness.
func delegated(handle handler) handler {
	return func(s *Server, c *call) (reply, error) {
		if err := refuseWitness(s.cfg.Store.Local(), c.param("target")); err != nil {
			return reply{}, err
		}
		if m, err := s.delegate(c); m != nil || err != nil {
			return s.forwardLongRunning(c, m), err
		}
		return handle(s, c)
	}
}

// volumeHome returns the name of the member for a new volume: target, or the delegate of a witness. It is empty for this
// member.
func (s *Server) volumeHome(c *call, view *raftstore.View, target string) (string, error) {
	if target != "" {
		return target, refuseWitness(view, target)
	}
	m, err := s.delegate(c)
	if m == nil {
		return "", err
	}
	return m.Name, nil
}

// refuseWitness fails with api.MemberWitness if name is that of a witness.
func refuseWitness(view *raftstore.View, name string) error {
	if m, ok := view.MemberByName(name); ok {
		return m.CheckHost()
	}
	return nil
}
