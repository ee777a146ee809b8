package api

import (
	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/acls"
	"incusd/internal/workload/entities"
)

// profileTag returns the value from which a profile's ETag is computed.
func profileTag(p api.Profile) any { return []any{p.Config, p.Description, p.Devices} }

func profilePart(p api.Profile) api.ProfilePut { return p.ProfilePut }

// profilesGet lists the profiles of a project: GET /1.0/profiles.
func (s *Server) profilesGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	url := func(p *state.Profile) string { return api.InProject(resource("profiles", p.Name), p.Project) }
	rows := inProjects(c, scope, url, func(project string, all bool) []*state.Profile { return entities.ProfileRows(view, project, all) })
	return listed(c, view, rows, url, func(p *state.Profile) api.Profile {
		shown := entities.ShowProfile(p)
		shown.UsedBy = c.caller.visible(view.ProfileUsedBy(p))
		return shown
	})
}

// profileGet shows a profile: GET /1.0/profiles/NAME.
func (s *Server) profileGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	p, err := entities.Profile(view, scope.name, c.name("name"))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	p.UsedBy = c.caller.visible(view.ProfileUsedBy(&state.Profile{Project: p.Project, Name: p.Name}))
	return ok(view, p).tag(profileTag(*p)), nil
}

// profilesPost creates a profile: POST /1.0/profiles.
func (s *Server) profilesPost(c *call, post api.ProfilesPost) (reply, error) {
	if err := checkNew("profile", post.Name); err != nil {
		return reply{}, err
	}
	project, err := s.project(c)
	if err != nil {
		return reply{}, err
	}
	warnAboutNICACLs(c, s.cfg.Store.Local().View, project, nil, post.Devices)
	err = s.cfg.Entities.CreateProfile(c.Context(), project, post, c.caller.requestor())
	return created(api.InProject(resource("profiles", post.Name), project)), err
}

// profilePut changes a profile: PUT and PATCH /1.0/profiles/NAME.
func (s *Server) profilePut(c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, profilePart, profileTag)
	if err != nil {
		return reply{}, err
	}
	changesACLs := false
	warned := func(now api.Profile) (api.ProfilePut, error) {
		put, err := next(now)
		changesACLs = acls.DifferIn(now.Devices, put.Devices)
		warnAboutNICACLs(c, s.cfg.Store.Local().View, project, now.Devices, put.Devices)
		if err != nil {
			return put, err
		}
		return put, s.checkProfileDisks(c, now, put)
	}
	var tried *state.Profile
	try := func(view *raftstore.View, next *state.Profile) error {
		tried = next
		return s.tryProfile(c, view, next)
	}
	if err := s.cfg.Entities.UpdateProfile(c.Context(), project, c.name("name"), warned, try, c.caller.requestor()); err != nil {
		if tried != nil {
			s.endTrial(c, tried)
		}
		return reply{}, err
	}
	if changesACLs {
		if err := s.cfg.ACLs.Await(c.Context()); err != nil {
			return reply{}, err
		}
	}
	s.warnAboutUsers(c, s.applyProfile(c.Context(), tried))
	return empty, nil
}

// profilePost renames a profile: POST /1.0/profiles/NAME.
func (s *Server) profilePost(c *call, _ *raftstore.View, project string, post api.ProfilePost) (reply, error) {
	if err := checkNew("profile", post.Name); err != nil {
		return reply{}, err
	}
	err := s.cfg.Entities.RenameProfile(c.Context(), project, c.name("name"), post.Name, c.caller.requestor())
	return created(api.InProject(resource("profiles", post.Name), project)), err
}

// profileDelete removes a profile: DELETE /1.0/profiles/NAME.
func (s *Server) profileDelete(c *call, _ *raftstore.View, project string) (reply, error) {
	return empty, s.cfg.Entities.DeleteProfile(c.Context(), project, c.name("name"), c.caller.requestor())
}
