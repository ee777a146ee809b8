package api

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/shared/bounded"
)

// change reads the body of a PUT or PATCH. It returns a function that makes the new writable part P from an object O:
// the function refuses if If-Match does not fit the object, and merges a PATCH with the object. tag returns the value
// from which the object's ETag is computed.
func change[O, P any](c *call, part func(O) P, tag func(O) any) (func(O) (P, error), error) {
	fields, err := decode[map[string]any](c)
	if err != nil {
		return nil, err
	}
	// A field that is null counts as left out.
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == nil })
	return func(now O) (P, error) {
		var next P
		if err := c.ifMatch(tag(now)); err != nil {
			return next, err
		}
		wanted := fields
		if c.Method == http.MethodPatch {
			var err error
			if wanted, err = patched(part(now), fields); err != nil {
				return next, err
			}
		}
		data, err := json.Marshal(wanted)
		if err != nil {
			return next, err
		}
		if err := unmarshal(data, &next); err != nil {
			return next, err
		}
		c.caller.record.Changes(part(now), next)
		return next, nil
	}, nil
}

// patched returns value with the changes of a PATCH. Objects within it are merged.
func patched(value any, changes map[string]any) (map[string]any, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := bounded.Unmarshal(data, &fields, bounded.Large); err != nil {
		return nil, err
	}
	for key, change := range changes {
		before, isObject := fields[key].(map[string]any)
		if added, ok := change.(map[string]any); ok && isObject {
			maps.Copy(before, added)
		} else {
			fields[key] = change
		}
	}
	return fields, nil
}

// on returns the member that target= names, for objects that any member can show as another member has them. A
// standalone server also accepts the name "none" for itself.
func (s *Server) on(c *call, view *raftstore.View) string {
	target := c.param("target")
	if target == unclusteredName && !view.Cluster().Enabled {
		return ""
	}
	return target
}

// targetOf is on for a call that has read no view yet.
func (s *Server) targetOf(c *call) string { return s.on(c, s.cfg.Store.Local()) }

// scoped reads the state, and finds out which projects the call is about. A single project must exist.
func (s *Server) scoped(c *call) (*raftstore.View, projectScope, error) {
	scope, err := c.projects()
	if err != nil {
		return nil, scope, err
	}
	view, err := s.viewFor(c)
	if err != nil {
		return nil, scope, err
	}
	if _, ok := view.Project(scope.name); !ok && !scope.all {
		return nil, scope, api.Errorf(api.NotFound, "Project not found")
	}
	return view, scope, nil
}

// changing reads the state and the one project that a change is about.
func (s *Server) changing(c *call) (*raftstore.View, string, error) {
	view, scope, err := s.scoped(c)
	if err == nil && scope.all {
		err = api.Errorf(api.BadRequest, "A change must target a single project")
	}
	return view, scope.name, err
}

// project returns the project that a change is about.
func (s *Server) project(c *call) (string, error) {
	_, project, err := s.changing(c)
	return project, err
}

// checkNew checks the name of a new object. what is the protocol's word for the object in messages.
func checkNew(what, name string) error {
	if name == "" {
		return api.Errorf(api.BadRequest, "No name provided")
	}
	if err := api.ValidateName(name); err != nil {
		return api.Errorf(api.NameInvalid, "Invalid %s name: %v", what, err)
	}
	return nil
}

// visible removes from a used_by list what is in projects that the caller may not use.
func (c *caller) visible(usedBy []string) []string {
	if c.kind != RestrictedClient {
		return usedBy
	}
	return slices.DeleteFunc(slices.Clone(usedBy), func(path string) bool {
		u, err := url.Parse(path)
		return err != nil || c.mayUse(cmp.Or(u.Query().Get("project"), defaultName)) != nil
	})
}
