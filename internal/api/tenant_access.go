package api

import (
	"context"
	"errors"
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

// useInstance refuses a restricted client an instance with access to the host. It also ends the streams of the call when the instance
// gets such access; see whileTrusted.
func (c *call) useInstance(view *state.View, i *state.Instance) error {
	by := c.caller.requestor()
	c.caller.permitTarget = func(later *state.View) error {
		if current, ok := later.Instance(i.ID); ok {
			return later.Tenant(by).PermitUse(current)
		}
		return nil
	}
	return view.Tenant(by).PermitUse(i)
}

// writeVolume is useInstance for a call that can write to a custom volume.
func (c *call) writeVolume(view *state.View, id string) error {
	by := c.caller.requestor()
	c.caller.permitTarget = func(later *state.View) error { return later.Tenant(by).PermitVolume(id) }
	return c.caller.permitTarget(view)
}

// lostAccess returns the refusal with which whileTrusted has ended ctx; nil if it has not.
func lostAccess(ctx context.Context) error {
	if cause := context.Cause(ctx); errors.Is(cause, api.NotAuthorized) || errors.Is(cause, api.ProjectRestricted) {
		return cause
	}
	return nil
}

// permitAction refuses a restricted client every change of state but the stop, if the instance has access to the host.
func permitAction(view *state.View, i *state.Instance, put api.InstanceStatePut, by *api.EventRequestor) error {
	if put.Action == "stop" {
		return nil
	}
	return view.Tenant(by).PermitUse(i)
}
