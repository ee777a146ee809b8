package api

import (
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// objectRoutes returns the routes of each state.ObjectKind.
func objectRoutes() []Route {
	return slices.Concat(routesOf(entities.ACLs), routesOf(entities.AddressSets))
}

func routesOf[T, O, P any](service *entities.Objects[T, O, P]) []Route {
	h, path := objectHandlers[T, O, P]{service}, service.Kind.Path()
	return []Route{
		{"GET", path, trusted, anyMember, inScope(h.list)},
		{"POST", path, trusted, anyMember, inOneProject(andBody(h.create))},
		{"GET", path + "/{name}", trusted, anyMember, inScope(h.get)},
		{"PUT", path + "/{name}", trusted, anyMember, inOneProject(h.update)},
		{"PATCH", path + "/{name}", trusted, anyMember, inOneProject(h.update)},
		{"POST", path + "/{name}", trusted, anyMember, inOneProject(andBody(h.rename))},
		{"DELETE", path + "/{name}", trusted, anyMember, inOneProject(h.delete)},
	}
}

// objectHandlers has the handlers of one kind.
type objectHandlers[T, O, P any] struct{ service *entities.Objects[T, O, P] }

// objectName is the body of a rename, and the part of a creation that is not in P.
type objectName struct {
	Name string `json:"name"`
}

func (h objectHandlers[T, O, P]) tag(object O) any { return h.service.Part(object) }

// shower returns a function that converts rows into what the caller may see of them. It finds the users once per project.
func (h objectHandlers[T, O, P]) shower(c *call, view *raftstore.View) func(*T) O {
	users := map[string]map[string][]string{}
	return func(stored *T) O {
		row := *stored
		o := h.service.Kind.Object(&row)
		if users[o.Project] == nil {
			users[o.Project] = h.service.Kind.UsedBy(view.View, o.Project)
		}
		if c.caller.mayUse(o.Project) != nil {
			o.Config = nil
		}
		return h.service.Show(&row, append([]string{}, c.caller.visible(users[o.Project][o.Name])...))
	}
}

func (h objectHandlers[T, O, P]) list(_ *Server, c *call, view *raftstore.View, scope projectScope) (reply, error) {
	tenant := view.Tenant(c.caller.requestor())
	rows := inProjects(c, scope, h.service.Kind.URL, func(project string, all bool) []*T {
		return collect.Filter(h.service.List(view, project, all), func(row *T) bool { return tenant.SeesObject(project, row) })
	})
	return listed(c, view, rows, h.service.Kind.URL, h.shower(c, view))
}

func (h objectHandlers[T, O, P]) get(_ *Server, c *call, view *raftstore.View, scope projectScope) (reply, error) {
	row, err := h.service.Find(view, scope.name, c.name("name"))
	if err == nil && !view.Tenant(c.caller.requestor()).SeesObject(scope.name, row) {
		err = h.service.Kind.ErrNotFound()
	}
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	object := h.shower(c, view)(row)
	return ok(view, object).tag(h.tag(object)), nil
}

func (h objectHandlers[T, O, P]) create(s *Server, c *call, _ *raftstore.View, project string, post namedPut[P]) (reply, error) {
	err := h.service.Create(c.Context(), s.cfg.Entities.Env(), project, post.Name, post.put, c.caller.requestor())
	return h.created(project, post.Name), err
}

// A namedPut is the body of a creation. It stands in for a struct that embeds P, which Go does not allow.
type namedPut[P any] struct {
	objectName
	put P
}

func (n *namedPut[P]) UnmarshalJSON(data []byte) error {
	if err := bounded.Unmarshal(data, &n.objectName, bounded.Large); err != nil {
		return err
	}
	return bounded.Unmarshal(data, &n.put, bounded.Large)
}

func (h objectHandlers[T, O, P]) created(project, name string) reply {
	return created(api.InProject(resource(h.service.Kind.Name+"s", name), project))
}

func (h objectHandlers[T, O, P]) update(s *Server, c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, h.service.Part, h.tag)
	if err != nil {
		return reply{}, err
	}
	if err := h.service.Update(c.Context(), s.cfg.Entities.Env(), project, c.name("name"), next, c.caller.requestor()); err != nil {
		return reply{}, err
	}
	return empty, s.cfg.ACLs.Await(c.Context()) // all kinds are part of the hosts' packet filters
}

func (h objectHandlers[T, O, P]) rename(s *Server, c *call, _ *raftstore.View, project string, post objectName) (reply, error) {
	err := h.service.Rename(c.Context(), s.cfg.Entities.Env(), project, c.name("name"), post.Name, c.caller.requestor())
	return h.created(project, post.Name), err
}

func (h objectHandlers[T, O, P]) delete(s *Server, c *call, _ *raftstore.View, project string) (reply, error) {
	return empty, h.service.Delete(c.Context(), s.cfg.Entities.Env(), project, c.name("name"), c.caller.requestor())
}

// withObjectPaths adds the path of each state.ObjectKind to a table of paths. value gets the kind's project feature.
func withObjectPaths[V any](value func(feature string) V, paths map[string]V) map[string]V {
	for path, feature := range state.ObjectPaths() {
		paths[path] = value(feature)
	}
	return paths
}
