package instances

import (
	"context"
	"fmt"

	"incusd/api"
	"incusd/internal/state"
)

// kill kills a container, and reports that. why may add to the order's cause. It gives up on a container that the kernel cannot
// kill, such as for a hung disk.
func (s *runnerSet) kill(ctx context.Context, id string, order stopOrder, why string) error {
	if status, err := s.host.status(id); err != nil || isActive(status) {
		audit := s.reportKill(id, order, why)
		if order.cause.isPlanned() { // another member may be waiting for the exit, and then reads the audit log
			audit(ctx)
		} else {
			defer audit(ctx)
		}
	}
	bounded, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	return s.host.cfg.Runtime.Kill(bounded, id)
}

// reportKill tells the daemon's log, the event stream and the operation that holds the instance's lock about a kill. It does not
// block. The caller must call audit, which writes to the disk.
func (s *runnerSet) reportKill(id string, order stopOrder, why string) (audit func(context.Context)) {
	cfg, view := s.host.cfg, s.host.localView()
	i, known := &state.Instance{Name: id, Project: api.DefaultProject}, false
	if view.Loaded() {
		if row, ok := view.Instance(id); ok {
			i, known = row, true
		}
	}
	request := s.host.auditEntry(order.by)
	if request == nil && order.cause == causeEvacuation {
		request = s.host.maintenanceRequest()
	}
	entry := s.host.describeAct(i, request, api.AuditKill, string(order.cause))
	if why != "" {
		entry.Detail += ": " + why
	}
	if order.cause != causeForced { // which is the request itself, and has the event instance-stopped
		cfg.Log.Warn("killing a container", "instance", i.Name, "project", i.Project, "reason", entry.Detail)
		if known && cfg.Publish != nil {
			details := map[string]any{"cause": entry.Detail}
			cfg.Publish(state.Event{Action: "instance-killed", Source: i.URL(), Project: i.Project, Name: i.Name, Context: details})
		}
		text := DescribeKill(i, entry.Detail)
		if holder := s.holder(id); holder != nil {
			holder.request.Notify(api.OperationKilled, text)
		}
		if order.onKill != nil {
			order.onKill(text)
		}
	}
	return func(ctx context.Context) { cfg.Audit(ctx, entry, order.cause.isPlanned()) }
}

// DescribeKill reports a kill to a user. detail is that of its audit entry.
func DescribeKill(i *state.Instance, detail string) string {
	return fmt.Sprintf("Killed %q in project %q; cause: %s", i.Name, i.Project, detail)
}

// KillUnknown kills a container that has no row, for an administrator's request.
func (c *Containers) KillUnknown(ctx context.Context, id string) error {
	return c.runners.kill(ctx, id, stopOrder{cause: causeRemoval}, "")
}
