package api

import (
	"net/http"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// tellMembers answers api.MembersHeader for the callers that may list the members. It uses the local view, so that it adds no
// wait to a request. A member that has not applied the election of its leader stays silent, since its list may be months old.
func (s *Server) tellMembers(w http.ResponseWriter, r *http.Request, who *caller) {
	if r.Header.Get(api.MembersHeader) == "" || who.kind&trusted == 0 || who.forwarded {
		return
	}
	view := s.cfg.Store.Local()
	if cluster := view.Cluster(); !cluster.Enabled || view.Leader == "" || view.Leader != cluster.Leader {
		return
	}
	addresses := collect.Map(view.Members(), func(m *state.Member) string { return m.Address })
	w.Header().Set(api.MembersHeader, strings.Join(addresses, ","))
}
