package api

import (
	"net/http"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// tenant returns the caller as a state.Tenant; nil for an administrator.
func (c *call) tenant(view *state.View) *state.Tenant { return view.Tenant(c.caller.requestor()) }

// usesInstance reports whether a route enters an instance, gives it new files or moves it. A restricted client may not do that with an
// instance that has access to the host. A new route counts unless it is listed here. Updates and changes of state depend on their body.
func (rt *Route) usesInstance() bool {
	rest, isInstance := strings.CutPrefix(rt.Path, "/1.0/instances/{name}")
	if rest == "" || rest == "/replica" {
		return isInstance && rt.Method == http.MethodPost
	}
	resource, _, _ := strings.Cut(rest[1:], "/")
	return isInstance && !slices.Contains([]string{"access", "backups", "history", "snapshots", "snapshots-with-volumes", "state"}, resource)
}

// permitAction refuses a restricted client every change of state but the stop, if the instance has access to the host.
func permitAction(view *state.View, i *state.Instance, put api.InstanceStatePut, by *api.EventRequestor) error {
	if put.Action == "stop" {
		return nil
	}
	return view.Tenant(by).PermitUse(i)
}
