package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/instances"
	"incusd/internal/membership"
	"incusd/internal/operations"
	"incusd/internal/state"
)

// memberStatePost evacuates or restores a member: POST /1.0/cluster/members/NAME/state. The operation runs on the
// member that got the request, so that an offline member can be evacuated, too.
func (s *Server) memberStatePost(c *call) (reply, error) {
	req, err := decode[api.ClusterMemberStatePost](c)
	if err != nil {
		return reply{}, err
	}
	view, m, err := s.findMember(c, s.read)
	if err != nil {
		return reply{}, err
	}
	var description string
	var work maintenance
	switch req.Action {
	case "evacuate":
		description, work = "Evacuating cluster member", s.evacuate(req.Mode)
		err = membership.CheckEvacuation(req.Mode, len(view.Members()))
	case "restore":
		description, work = "Restoring cluster member", s.restore
		err = membership.CheckRestoration(req.Mode)
	default:
		err = api.Errorf(api.BadRequest, "Unknown action %q", req.Action).WithHint("use evacuate or restore")
	}
	if err != nil {
		return reply{}, err
	}
	id, requestor := m.ID, c.caller.requestor()
	return begun(s.cfg.Operations.Run(description, nil, false, func(ctx context.Context, op *operations.Op) error {
		progress := func(text string) { op.SetMetadata(map[string]any{"evacuation_progress": text}) }
		remains, err := work(ctx, id, progress, requestor)
		if len(remains) > 0 { // Incus's client prints each progress, also into pipes, and nothing at the end
			op.SetMetadata(map[string]any{"remains": strings.Join(remains, "\n")})
		}
		return err
	}))
}

const (
	maintenancePoll = 200 * time.Millisecond
	// returnTime is how long a restoration waits until the instances of the member run again. They start also without it.
	returnTime = 2 * time.Minute
	// awaitedBootDelay is the longest boot delay that a restoration waits for: tenants can set any.
	awaitedBootDelay = 20 * time.Second
)

// maintenance is work that an evacuation or restoration does. It calls progress with what becomes of instances, and
// returns what is left to know or to do when it is done.
type maintenance func(ctx context.Context, id string, progress func(string), by *api.EventRequestor) (remains []string, err error)

// evacuate takes a member out of service and waits until its instances have stopped.
func (s *Server) evacuate(mode string) maintenance {
	return func(ctx context.Context, id string, progress func(string), by *api.EventRequestor) (remains []string, err error) {
		before := s.cfg.Store.Local()
		kept, err := s.cfg.Members.Evacuate(ctx, id, mode, by)
		if err != nil {
			return nil, err
		}
		if kept != "" {
			remains = append(remains, kept)
		}
		limit := instances.EvacuationTimeout(before.View, id)
		left := s.awaitInstances(ctx, id, "Stopping", limit, progress, func(_ *state.Instance, now api.StatusCode) bool { return now == api.Stopped })
		if left != "" {
			remains = append(remains, "Still running (retrying): "+left)
		}
		if n := instances.CountMovable(before.View, id, mode); n > 0 {
			remains = append(remains, fmt.Sprintf("Moving instances to other members is not supported: %d stopped until the member is restored", n))
		}
		return remains, nil
	}
}

// restore takes a member back into service and waits until its instances run again, or cannot be started.
func (s *Server) restore(ctx context.Context, id string, progress func(string), by *api.EventRequestor) (remains []string, err error) {
	if err := s.cfg.Members.Restore(ctx, id, by); err != nil {
		return nil, err
	}
	view := s.cfg.Store.Local()
	delayed := instances.DelayedBeyond(view.View, id, awaitedBootDelay)
	left := s.awaitInstances(ctx, id, "Starting", returnTime, progress, func(i *state.Instance, now api.StatusCode) bool {
		return !i.Running || i.Failure != "" || now != api.Stopped || delayed[i.ID]
	})
	if left != "" {
		remains = append(remains, "Not started yet: "+left)
	}
	if later := slices.DeleteFunc(view.InstancesOn(id), func(i *state.Instance) bool { return !delayed[i.ID] }); len(later) > 0 {
		remains = append(remains, "Starting after a boot.autostart.delay: "+instances.Summarize(later))
	}
	return remains, nil
}

// awaitInstances waits until all instances of a member are done, or nobody can say that. It returns those that are not
// after limit.
func (s *Server) awaitInstances(ctx context.Context, id, doing string, limit time.Duration, progress func(string), done func(*state.Instance, api.StatusCode) bool) (left string) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		view := s.cfg.Store.Local()
		all := view.InstancesOn(id)
		states := s.states(ctx, view, all, false)
		var waiting []*state.Instance
		for _, i := range all {
			if now, known := states[i.ID]; known && i.Phase == state.InstanceCreated && !done(i, now.StatusCode) {
				waiting = append(waiting, i)
			}
		}
		if ctx.Err() != nil {
			return left
		}
		now := instances.Summarize(waiting)
		if now == "" {
			return ""
		}
		if now != left {
			progress(doing + " " + now)
		}
		left = now
		select {
		case <-time.After(maintenancePoll):
		case <-ctx.Done():
		}
	}
}
