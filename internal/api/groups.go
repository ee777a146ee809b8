package api

import (
	"net/http"
	"slices"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
)

func groupURL(g api.ClusterGroup) string { return resource("cluster/groups", g.Name) }

// groupTag returns the value from which a group's ETag is computed.
func groupTag(g api.ClusterGroup) any { return g.ClusterGroupPut }

func groupPart(g api.ClusterGroup) api.ClusterGroupPut { return g.ClusterGroupPut }

// visible returns those of the projects' URLs that the caller may use.
func (c *call) visible(projects []string) []string {
	if c.caller.kind != RestrictedClient {
		return projects
	}
	return slices.DeleteFunc(projects, func(url string) bool {
		return !slices.ContainsFunc(c.caller.projects, func(name string) bool { return resource("projects", name) == url })
	})
}

// groupsGet lists the groups of members: GET /1.0/cluster/groups. It is answered from stale data too.
func (s *Server) groupsGet(c *call, view *raftstore.View) (reply, error) {
	groups := membership.Groups(view)
	for i := range groups {
		c.caller.hide(&groups[i].Config)
		groups[i].UsedBy = c.visible(groups[i].UsedBy)
	}
	return listedItems(c, view, groups, groupURL)
}

// groupGet shows one group: GET /1.0/cluster/groups/NAME. It is answered from stale data too.
func (s *Server) groupGet(c *call, view *raftstore.View) (reply, error) {
	g, err := membership.Group(view, c.name("name"))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	c.caller.hide(&g.Config)
	g.UsedBy = c.visible(g.UsedBy)
	return ok(view, g).tag(groupTag(g)), nil
}

// groupsPost creates a group: POST /1.0/cluster/groups.
func (s *Server) groupsPost(c *call, post api.ClusterGroupsPost) (reply, error) {
	if err := s.cfg.Members.CreateGroup(c.Context(), post, c.caller.requestor()); err != nil {
		return reply{}, err
	}
	support.Warn(c.Context(), schema.GroupWarnings(nil, post.Config))
	return created(resource("cluster/groups", post.Name)), nil
}

// groupPut changes a group: PUT and PATCH /1.0/cluster/groups/NAME. If a member is in no other group, it cannot be
// taken out. A PATCH that tries it is refused. With a PUT the member silently stays, as in the protocol.
func (s *Server) groupPut(c *call) (reply, error) {
	next, err := change(c, groupPart, groupTag)
	if err != nil {
		return reply{}, err
	}
	if _, err := clustered(s.cfg.Store.Local(), nil); err != nil {
		return reply{}, err
	}
	warning := func(now api.ClusterGroup) (api.ClusterGroupPut, error) {
		put, err := next(now)
		support.Warn(c.Context(), schema.GroupWarnings(now.Config, put.Config))
		return put, err
	}
	return empty, s.cfg.Members.UpdateGroup(c.Context(), c.name("name"), warning, c.Method == http.MethodPatch, c.caller.requestor())
}

// groupPost renames a group: POST /1.0/cluster/groups/NAME.
func (s *Server) groupPost(c *call, post api.ClusterGroupPost) (reply, error) {
	err := s.cfg.Members.RenameGroup(c.Context(), c.name("name"), post.Name, c.caller.requestor())
	return created(resource("cluster/groups", post.Name)), err
}

// groupDelete removes a group without members: DELETE /1.0/cluster/groups/NAME.
func (s *Server) groupDelete(c *call) (reply, error) {
	return empty, s.cfg.Members.DeleteGroup(c.Context(), c.name("name"), c.caller.requestor())
}
