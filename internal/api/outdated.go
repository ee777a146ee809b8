package api

import (
	"net/http"
	"slices"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/state"
)

// membershipRoutes need no service, so they answer while the store is outdated.
var membershipRoutes = []string{
	"GET /", "GET /1.0", "GET " + pathAlive, "GET /internal/build", "PUT /internal/shutdown",
	"GET /1.0/events", "GET /1.0/operations", "GET /1.0/operations/{id}", "GET /1.0/operations/{id}/wait",
	// An administrator sees the members, backs the state up, and removes a member that would hold up the upgrade for good.
	"GET /1.0/cluster", "GET /1.0/cluster/members", "GET /1.0/cluster/members/{name}", "GET /1.0/replicas",
	"GET /internal/cluster/data", "GET /internal/cluster/database", "GET /internal/cluster/backup", forcedRemoval,
	// A server whose cluster has gone on without it changes its address, rejoins, or is reset.
	"PUT /1.0", "PATCH /1.0", "PUT /internal/cluster/address", "GET /internal/cluster/address-trial",
	"PUT /1.0/cluster", "POST /internal/cluster/join/dry-run", "POST /internal/cluster/mesh/invitation", "POST /internal/cluster/reset",
}

// forcedRemoval is among the membershipRoutes only with the parameter force, because a graceful removal hands data over.
const forcedRemoval = "DELETE /1.0/cluster/members/{name}"

// refuseOutdated refuses all other calls until the format of an outdated store is raised.
func (s *Server) refuseOutdated(route *Route, r *http.Request, who *caller) error {
	if view := s.cfg.Store.Local(); !view.Loaded() || view.CommandVersion() >= state.MinCommandVersion {
		return nil
	}
	call := route.Method + " " + route.Path
	isForced, _ := api.ParseBool(r.URL.Query().Get("force"))
	answers := slices.Contains(membershipRoutes, call) && (call != forcedRemoval || isForced)
	if answers && route.Method == http.MethodGet {
		return nil
	}
	if route.Path != "/internal/ready" { // its client repeats the call, and shows the last error
		_ = await(r.Context(), s.cfg.Daemon.Ready(), "") // a daemon that has just started may be about to raise the format
	}
	err := s.cfg.Daemon.CheckFormat()
	switch {
	case err == nil || answers:
		return nil
	case who.kind&administrators == 0:
		return api.Errorf(api.UpgradeUnfinished, "%v", api.UpgradeUnfinished) // the error names members
	}
	return err
}

// warnIfOutdated explains why members may look offline, or online without services.
func (s *Server) warnIfOutdated(c *call) {
	if err := s.cfg.Daemon.CheckFormat(); err != nil && c.caller.kind&administrators != 0 {
		obstacle := api.AsError(err)
		support.Warn(c.Context(), []string{obstacle.Message + "; " + obstacle.NextStep()})
	}
}
