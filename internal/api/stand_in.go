package api

import (
	"maps"

	"incusd/api"
	"incusd/internal/config"
)

// isStandIn reports whether the client has chosen this member in place of the one that its user has named.
func (c *call) isStandIn() bool { return c.Header.Get(api.StandInHeader) != "" }

// ofNamedMember wraps a handler that changes the member which receives the request, or which target= names.
func ofNamedMember(next handler) handler {
	return func(s *Server, c *call) (reply, error) {
		if c.isStandIn() && c.param("target") == "" {
			return reply{}, s.errStandIn()
		}
		return next(s, c)
	}
}

// checkStandIn refuses a change of the configuration that would affect a stand-in's own keys.
func (s *Server) checkStandIn(c *call, set map[string]string, replace bool) error {
	if !c.isStandIn() || c.param("target") != "" {
		return nil
	}
	wanted, _ := config.Split(set)
	present, _ := config.Split(config.Visible(s.settings()))
	if !replace && len(wanted) == 0 || replace && maps.Equal(wanted, present) {
		return nil
	}
	return s.errStandIn()
}

func (s *Server) errStandIn() *api.Error {
	name := s.cfg.Store.Local().MemberName(s.cfg.Store.ID())
	return api.Errorf(api.Conflict, "The change concerns a single member, and %q has answered in place of the remote's own", name).
		WithHint("name the member with --target, or run the command on its host")
}
