package api

import (
	"maps"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/forwards"
)

// pathForwards is the route of a network's forwards.
const pathForwards = "/1.0/networks/{name}/forwards"

func forwardTag(f api.NetworkForward) any { return []any{f.ListenAddress, f.NetworkForwardPut} }

func forwardPart(f api.NetworkForward) api.NetworkForwardPut { return f.NetworkForwardPut }

func (s *Server) forwardRef(c *call, project string) forwards.Ref {
	return forwards.Ref{
		Project: project, Network: c.name("name"), Listen: c.name("address"), Target: s.targetOf(c), Leases: s.leasesOn(c, project),
	}
}

// showForward returns a forward without the instances of projects that the caller may not use.
func showForward(c *call, view *raftstore.View, row *state.Forward) api.NetworkForward {
	f := forwards.Show(view, row)
	maps.DeleteFunc(f.TargetInstances, func(_, instance string) bool { return len(c.caller.visible([]string{instance})) == 0 })
	return f
}

// networkForwardsGet lists a network's forwards on all members: GET /1.0/networks/NAME/forwards. Like its leases, they are
// hidden from a client that may only use the network.
func (s *Server) networkForwardsGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	if _, err := c.network(view, scope.name, ""); err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	network, rows, err := forwards.List(view, s.forwardRef(c, scope.name))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	rows = within(&c.caller, rows, func(*state.Forward) string { return network.Project })
	return listed(c, view, rows, func(f *state.Forward) string { return f.URL(network) },
		func(f *state.Forward) api.NetworkForward { return showForward(c, view, f) })
}

// networkForwardGet shows a forward: GET /1.0/networks/NAME/forwards/ADDRESS.
func (s *Server) networkForwardGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	if c.caller.mayUse(view.Owner(scope.name, state.ProjectFeatureNetworks)) != nil {
		return reply{}, state.ErrNoForward()
	}
	row, err := forwards.Find(view, s.forwardRef(c, scope.name))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	f := showForward(c, view, row)
	return ok(view, f).tag(forwardTag(f)), nil
}

// networkForwardsPost creates a forward: POST /1.0/networks/NAME/forwards.
func (s *Server) networkForwardsPost(c *call, _ *raftstore.View, project string, post api.NetworkForwardsPost) (reply, error) {
	ref := s.forwardRef(c, project)
	ref.Listen = post.ListenAddress
	url, err := s.cfg.Forwards.Create(c.Context(), ref, post.NetworkForwardPut, c.caller.requestor())
	return created(url), err
}

// networkForwardPut changes a forward: PUT and PATCH /1.0/networks/NAME/forwards/ADDRESS.
func (s *Server) networkForwardPut(c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, forwardPart, forwardTag)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Forwards.Update(c.Context(), s.forwardRef(c, project), next, c.caller.requestor())
}

// networkForwardDelete deletes a forward: DELETE /1.0/networks/NAME/forwards/ADDRESS.
func (s *Server) networkForwardDelete(c *call, _ *raftstore.View, project string) (reply, error) {
	return empty, s.cfg.Forwards.Delete(c.Context(), s.forwardRef(c, project), c.caller.requestor())
}

// forwardAddressInspect examines a listen address on this member.
func (s *Server) forwardAddressInspect(c *call, _ peer.None) (forwards.Inspection, error) {
	address, err := state.ListenAddress(c.name("address"))
	if err != nil {
		return forwards.Inspection{}, err
	}
	return s.cfg.Forwards.Inspect(c.Context(), address, c.param("floating") == "true")
}

// forwardsApply applies the committed forwards on this member.
func (s *Server) forwardsApply(c *call, _ peer.None) (peer.None, error) {
	return peer.None{}, s.cfg.Forwards.Apply(c.Context())
}
