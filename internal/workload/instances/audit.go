package instances

import (
	"context"
	"errors"
	"slices"

	"incusd/api"
	"incusd/internal/state"
)

// A request for the maintenance of a member names no instance, so the member records what it does to each of them.

// The details of those entries.
const (
	detailEvacuation  = string(causeEvacuation)
	detailRestoration = "restoration"
)

// describeAct returns the audit entry for an act of this member on an instance. Its author is that of request, or this member if
// request is nil.
func (h *host) describeAct(i *state.Instance, request *api.AuditEntry, action, detail string) api.AuditEntry {
	e := api.AuditEntry{Protocol: "cluster", Action: action, Object: "instances/" + i.Name, Project: i.Project, InstanceID: i.ID, Detail: detail}
	if view := h.cfg.Store.Local(); view.Loaded() {
		e.Member = view.MemberName(h.cfg.Store.ID())
		e.User, e.Restricted = e.Member, view.IsRestricted(i.Project) // a tenant's instances must not evict other entries
	}
	if request != nil {
		e.User, e.Protocol, e.Fingerprint, e.Address = request.User, request.Protocol, request.Fingerprint, request.Address
		e.Restricted = request.Restricted
	}
	return e
}

// maintenanceRequest returns the audit entry of the request in progress that evacuates or restores this member, which another member
// may be handling. It returns nil if there is none, as in a rollout.
func (h *host) maintenanceRequest() *api.AuditEntry {
	view := h.cfg.Store.Local()
	if !view.Loaded() {
		return nil
	}
	object := "cluster/members/" + view.MemberName(h.cfg.Store.ID())
	e, ok := view.FindAudit(func(e *api.AuditEntry) bool {
		return e.Object == object && !e.Restricted && slices.Contains([]string{"evacuate", "restore", "empty"}, e.Action)
	})
	if !ok || e.Result != api.AuditStarted {
		return nil
	}
	return e
}

// lastAct returns the newest audit entry that has started, stopped or moved an instance, or has tried that for a maintenance. It
// returns an empty entry if there is none.
func lastAct(view *state.View, i *state.Instance) *api.AuditEntry {
	object := "instances/" + i.Name
	last, _ := view.FindAudit(func(e *api.AuditEntry) bool {
		return e.Object == object && e.Project == i.Project &&
			slices.Contains([]string{"create", "start", "stop", "restart", "move", "promote"}, e.Action) &&
			(e.Result != api.AuditFailure || e.Detail == detailEvacuation || e.Detail == detailRestoration)
	})
	return last
}

// auditMaintenance opens the audit entry of one step of this member's maintenance. end records the result. A failed step may be
// retried every second, which would flood the log, so a retry is recorded only if it succeeds.
func (h *host) auditMaintenance(i *state.Instance, action, detail, target string) (end func(error)) {
	e := h.describeAct(i, h.maintenanceRequest(), action, detail)
	e.Target = target
	view := h.cfg.Store.Local().View
	last := lastAct(view, i)
	if m, ok := view.Member(i.MemberID); ok && last.Action == action && last.Result == api.AuditFailure && last.Time.After(m.MaintenanceSince) {
		return func(err error) {
			if err == nil {
				h.cfg.BeginAudit(e).End("")
			}
		}
	}
	record := h.cfg.BeginAudit(e)
	record.Started()
	return func(err error) {
		switch {
		case err == nil:
			record.End("")
		case errors.Is(err, context.Canceled): // a shutdown goes on, and a move may have switched
			record.End(api.OutcomeUnknown)
		default:
			record.End(api.AsError(err).Reason)
		}
	}
}

// AuditDeparture opens the audit entry for the move of an instance by the evacuation of this member. end records its result.
func (s *Service) AuditDeparture(i *state.Instance, target string) (end func(error)) {
	return s.auditMaintenance(i, "move", detailEvacuation, target)
}

// auditReturn opens the audit entry of an automatic start if an evacuation has stopped the instance. After a reboot, only the log
// knows that. end records the result.
func (h *host) auditReturn(view *state.View, i *state.Instance) (end func(error)) {
	last := lastAct(view, i)
	wasStopped := last.Action == "stop" && last.Detail == detailEvacuation && last.Result == api.AuditSuccess
	isRetry := last.Action == "start" && last.Detail == detailRestoration && last.Result == api.AuditFailure
	if !wasStopped && !isRetry {
		return func(error) {}
	}
	return h.auditMaintenance(i, "start", detailRestoration, "")
}
