package api

import (
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/doctor/hostcheck"
	"incusd/internal/host/network"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// networkTag returns the value from which a network's ETag is computed.
func networkTag(n api.Network) any { return []any{n.Name, n.Managed, n.Type, n.Description, n.Config} }

func networkPart(n api.Network) api.NetworkPut { return n.NetworkPut }

// networksGet lists the managed networks of a project: GET /1.0/networks. In the default project it also lists the
// interfaces of the member that answers.
func (s *Server) networksGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	interfaces, err := s.cfg.Entities.Interfaces(c.Context())
	if err != nil {
		return reply{}, err
	}
	tenant := view.Tenant(c.caller.requestor())
	rows := inProjects(c, scope, networkRow.url, func(project string, all bool) (rows []networkRow) {
		for _, e := range entities.NetworkRows(view, project, all) {
			rows = append(rows, networkRow{name: e.Name, managed: e})
		}
		for _, n := range interfaces {
			if !isPair(n) && (all || view.Owner(project, state.ProjectFeatureNetworks) == defaultName && view.ShowsNetwork(project, n.Name, false)) {
				rows = append(rows, networkRow{name: n.Name, found: n})
			}
		}
		return slices.DeleteFunc(rows, func(row networkRow) bool { return !tenant.SeesNetwork(project, row.name) })
	})
	slices.SortStableFunc(rows, func(a, b networkRow) int { return strings.Compare(a.name, b.name) })
	show := entities.Show(view)
	return listed(c, view, rows, networkRow.url, func(row networkRow) api.Network {
		n := row.found
		if row.managed != nil {
			n = show.Network(row.managed)
		}
		c.caller.hideNetwork(&n)
		return n
	})
}

// A networkRow is a managed network, or an interface that was found on the member that answers.
type networkRow struct {
	name    string
	managed *state.Entity // nil for an interface
	found   api.Network
}

func (r networkRow) url() string {
	project := r.found.Project
	if r.managed != nil {
		project = r.managed.Project
	}
	return api.InProject(resource("networks", r.name), project)
}

// isPair reports whether an interface is one end of a pair whose other end is in a container. There are as many as
// containers, and they come and go with them. So they are not in the list, but are shown when a client asks for one
// by name.
func isPair(n api.Network) bool { return strings.HasPrefix(n.Name, "veth") }

// networkGet shows a network, or an interface of one member: GET /1.0/networks/NAME.
func (s *Server) networkGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	network, err := c.network(view, scope.name, s.on(c, view))
	if err == nil {
		return s.shownNetwork(c, view, network), nil
	}
	if view.Owner(scope.name, state.ProjectFeatureNetworks) != defaultName || !view.ShowsNetwork(scope.name, c.name("name"), false) {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	// Any member can show a managed network. An interface is shown by the member that has it.
	if m, err := s.target(c); m != nil || err != nil {
		return s.forward(c, m), err
	}
	interfaces, failure := s.cfg.Entities.Interfaces(c.Context())
	if failure != nil {
		return reply{}, failure
	}
	for _, found := range interfaces {
		if found.Name == c.name("name") && c.tenant(view.View).SeesNetwork(scope.name, found.Name) {
			return s.shownNetwork(c, view, &found), nil
		}
	}
	return reply{}, unlessStale(view, api.AsError(err))
}

// network returns the managed network in the request's path, like entities.Network. One that the caller may not know of is missing.
func (c *call) network(view *raftstore.View, project, member string) (*api.Network, error) {
	if !c.tenant(view.View).SeesNetwork(project, c.name("name")) {
		return nil, api.Errorf(api.NotFound, "Network not found")
	}
	return entities.Network(view, project, c.name("name"), member)
}

// shownNetwork returns the answer with a network, without what the caller may not see.
func (s *Server) shownNetwork(c *call, view *raftstore.View, n *api.Network) reply {
	if c.caller.hideNetwork(n) {
		return ok(view, n)
	}
	return ok(view, n).tag(networkTag(*n))
}

// networksPost creates a network: POST /1.0/networks.
func (s *Server) networksPost(c *call, post api.NetworksPost) (reply, error) {
	if err := checkNew("network", post.Name); err != nil {
		return reply{}, err
	}
	if err := c.caller.maySet(nil, post.Config); err != nil {
		return reply{}, err
	}
	project, err := s.project(c)
	if err != nil {
		return reply{}, err
	}
	if err := s.checkNewSubnets(c, project, post); err != nil {
		return reply{}, err
	}
	s.warnAboutNetworkACLs(c, project, post.Name, nil, post.Config)
	err = s.cfg.Entities.CreateNetwork(c.Context(), project, post, s.targetOf(c), c.caller.requestor())
	if err == nil && post.Config["bridge.mode"] == "overlay" {
		for _, b := range hostcheck.BlockedOverlays(c.Context(), s.cfg.Store.Local().View, s.cfg.Store.ID(), true) {
			support.Warn(c.Context(), []string{b.Cause + "; " + b.Remedy})
		}
	}
	return created(api.InProject(resource("networks", post.Name), project)), err
}

// networkPut changes a network: PUT and PATCH /1.0/networks/NAME.
func (s *Server) networkPut(c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, networkPart, networkTag)
	if err != nil {
		return reply{}, err
	}
	changesACLs, changesMode := false, false
	allowed := func(now api.Network) (api.NetworkPut, error) {
		put, err := next(now)
		changesACLs = !state.SameACLKeys(now.Config, put.Config)
		changesMode = now.Config["bridge.mode"] != put.Config["bridge.mode"]
		if err == nil {
			err = c.caller.maySet(now.Config, put.Config)
		}
		if err == nil {
			err = s.checkSubnets(c, project, now.Type, now.Name, put.Config)
			s.warnAboutNetworkACLs(c, project, now.Name, now.Config, put.Config)
		}
		return put, err
	}
	leases := s.leasesByMember(c, project)
	err = s.cfg.Entities.UpdateNetwork(c.Context(), project, c.name("name"), s.targetOf(c), allowed, leases, c.caller.requestor())
	if err == nil && changesMode {
		err = s.cfg.Forwards.Float(c.Context(), s.forwardRef(c, project), c.caller.requestor())
	}
	if err != nil || !changesACLs {
		return empty, err
	}
	return empty, s.cfg.ACLs.Await(c.Context())
}

// leasesByMember returns a function that collects the leases of the request's network from the members that answer, by member ID.
func (s *Server) leasesByMember(c *call, project string) func(*raftstore.View) map[string][]api.NetworkLease {
	return func(view *raftstore.View) map[string][]api.NetworkLease {
		byMember := map[string][]api.NetworkLease{}
		if own, err := s.cfg.Entities.NetworkLeases(c.Context(), project, c.name("name")); err == nil {
			byMember[s.cfg.Store.ID()] = own
		}
		for m, theirs := range s.remoteLeases(c, s.online(view), project, c.name("name")) {
			byMember[m.ID] = theirs
		}
		return byMember
	}
}

// leasesOn returns a function that asks a member for the leases of the request's network; none if it does not answer.
func (s *Server) leasesOn(c *call, project string) func(view *raftstore.View, member string) []api.NetworkLease {
	return func(view *raftstore.View, member string) []api.NetworkLease {
		if member == s.cfg.Store.ID() {
			own, _ := s.cfg.Entities.NetworkLeases(c.Context(), project, c.name("name"))
			return own
		}
		asked := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return m.ID != member })
		return slices.Concat(slices.Collect(maps.Values(s.remoteLeases(c, asked, project, c.name("name"))))...)
	}
}

// networkPost renames a network: POST /1.0/networks/NAME.
func (s *Server) networkPost(c *call, _ *raftstore.View, project string, post api.NetworkPost) (reply, error) {
	if err := checkNew("network", post.Name); err != nil {
		return reply{}, err
	}
	err := s.cfg.Entities.RenameNetwork(c.Context(), project, c.name("name"), post.Name, c.caller.requestor())
	return created(api.InProject(resource("networks", post.Name), project)), err
}

// networkDelete removes a network: DELETE /1.0/networks/NAME.
func (s *Server) networkDelete(c *call, _ *raftstore.View, project string) (reply, error) {
	return empty, s.cfg.Forwards.DeleteNetwork(c.Context(), s.forwardRef(c, project), func() error {
		return s.cfg.Entities.DeleteNetwork(c.Context(), project, c.name("name"), c.caller.requestor())
	})
}

// networkStateGet shows the state of an interface on one member: GET /1.0/networks/NAME/state.
func (s *Server) networkStateGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	_, isManaged := view.Network(defaultName, c.name("name"))
	isShown := view.ShowsNetwork(scope.name, c.name("name"), isManaged) && view.Tenant(c.caller.requestor()).SeesNetwork(scope.name, c.name("name"))
	if c.caller.kind == RestrictedClient && !isManaged && network.IsOverlayLink(c.name("name")) { // it would confirm a hidden overlay
		isShown = false
	}
	if view.Owner(scope.name, state.ProjectFeatureNetworks) != defaultName || !isShown {
		return reply{}, api.Errorf(api.NotFound, "Network not found")
	}
	state, err := s.cfg.Entities.NetworkState(c.Context(), c.name("name"))
	if c.caller.kind == RestrictedClient && errors.Is(err, api.NotFound) { // the same as for a hidden one
		err = api.Errorf(api.NotFound, "Network not found")
	}
	return reply{metadata: state}, err
}

// isGateway reports whether a lease is the network's own address, which is the same on every member.
func isGateway(l api.NetworkLease) bool { return l.Type == "gateway" }

// networkLeasesGet lists the addresses that a network has given out: GET /1.0/networks/NAME/leases. It lists those of
// all members that answer. If target= names this member, or if another member asks, it lists only those given out
// here.
func (s *Server) networkLeasesGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	if _, err := c.network(view, scope.name, ""); err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	if c.caller.mayUse(view.Owner(scope.name, state.ProjectFeatureNetworks)) != nil {
		return ok(view, []api.NetworkLease{}), nil
	}
	leases, err := s.leases(c, view, scope.name, c.name("name"))
	if c.caller.kind == RestrictedClient {
		leases = entities.LeasesOfProjects(view, leases, c.caller.projects)
	}
	return ok(view, leases), err
}

// leases lists the addresses that a network has given out on all members that answer, or on the one that target= names.
func (s *Server) leases(c *call, view *raftstore.View, project, network string) ([]api.NetworkLease, error) {
	leases, err := s.collectLeases(c, view, project, network)
	if err != nil {
		return nil, err
	}
	if !view.Cluster().Enabled {
		for i := range leases {
			leases[i].Location = ""
		}
	}
	slices.SortStableFunc(leases, func(a, b api.NetworkLease) int { return strings.Compare(a.Address+a.Location, b.Address+b.Location) })
	return leases, nil
}

func (s *Server) collectLeases(c *call, view *raftstore.View, project, network string) ([]api.NetworkLease, error) {
	onlyHere := c.caller.notification || c.param("target") != ""
	if row, ok := view.Network(view.Owner(project, state.ProjectFeatureNetworks), network); ok && row.IsOverlay() {
		if onlyHere {
			return entities.OverlayLeases(view, row, s.cfg.Store.ID()), nil
		}
		return entities.OverlayLeases(view, row, ""), nil
	}
	leases, err := s.cfg.Entities.NetworkLeases(c.Context(), project, network)
	if err != nil || onlyHere {
		return leases, err
	}
	for _, theirs := range s.remoteLeases(c, s.online(view), project, network) {
		leases = append(leases, slices.DeleteFunc(theirs, isGateway)...)
	}
	return leases, nil
}

// remoteLeases returns the leases of those members that answer.
func (s *Server) remoteLeases(c *call, members []*state.Member, project, network string) map[*state.Member][]api.NetworkLease {
	path := resource("networks", network) + "/leases?project=" + url.QueryEscape(project)
	return askAll(c.Context(), s, members, peer.Get[[]api.NetworkLease](path))
}
