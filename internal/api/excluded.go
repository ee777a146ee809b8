package api

import (
	"net/http"
	"slices"

	"incusd/api"
)

// refuseExcluded refuses callers from other hosts while this server is excluded from its cluster: it was removed,
// or a recovery has shut it out. A client may know this server as the first address of the cluster. The server would
// answer from an old state, or would not know the client. Clients that know several addresses try the next one after
// an error. The header tells them that only this server is the problem.
//
// An administrator can still examine the server. The unix socket shows what the server last knew, members may ask it,
// and the metrics and the answers to load balancers continue.
func (s *Server) refuseExcluded(w http.ResponseWriter, route *Route, who *caller) error {
	if who.kind == UnixSocket || who.kind == Member || who.forwarded || slices.Contains([]string{"/1.0/metrics", pathAlive, pathWritable}, route.Path) {
		return nil
	}
	out := s.cfg.Store.Excluded()
	if out == nil {
		return nil
	}
	w.Header().Set(api.HeaderOutcast, string(out.Reason))
	// Untrusted clients must not learn about members and dates.
	return api.Errorf(out.Reason, "%v", out.Reason).
		WithHint("use another cluster member; run incus cluster doctor on this server for the next steps")
}
