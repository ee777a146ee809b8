package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/placement"
)

// instanceMove moves an instance to another member, pool or project: POST /1.0/instances/NAME with "migration".
func (s *Server) instanceMove(c *call, view *raftstore.View, i *state.Instance, post api.InstancePost) (reply, error) {
	if s.cfg.Instances.AwaitOldRoot(c.Context(), i) {
		latest := s.cfg.Store.Local()
		if now, ok := latest.InstanceNamed(i.Project, i.Name); ok && now.ID == i.ID {
			view, i = latest, now
		}
	}
	req, err := s.moveRequest(c, view, i, post)
	if err != nil {
		return reply{}, err
	}
	moved := instances.MovedInstance(view.View, i, req)
	if err := permitMove(c.tenant(view.View), i, *moved, req.Member); err != nil {
		return reply{}, err
	}
	if post.Live && s.runs(c.Context(), i) && instances.CheckMove(view.View, i, req) == nil {
		return reply{}, api.Errorf(api.BadRequest, "Unable to perform live container migration. To migrate the container, stop the container before migration").
			WithHint("or add --stateless --refresh to copy it while it runs, and restart it on the target")
	}
	warnAboutInstance(c, view, cmp.Or(post.Project, i.Project), instances.Show(view.View, i, nil).InstancePut,
		instances.Show(view.View, moved, nil).InstancePut)
	task, err := s.cfg.Instances.PrepareMove(view.View, i, req, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	support.Warn(c.Context(), networkWarnings(view.View, c.tenant(view.View), i, req.Member))
	c.caller.record.HasSteps()
	return s.runTransfer(c, "Migrating instance", task, i)
}

// networkWarnings says what an instance's network loses on the member with the ID target, which is "" if it stays. They name no other
// instance, because that may be of another project.
func networkWarnings(view *state.View, tenant *state.Tenant, i *state.Instance, target string) (warnings []string) {
	if target == "" || target == i.MemberID {
		return nil
	}
	bridges := view.OwnBridgesFor(tenant)
	running := collect.Filter(view.InstancesOn(i.MemberID), func(other *state.Instance) bool {
		return other.Running && other.ID != i.ID
	})
	for _, s := range bridges.Segments(append([]*state.Instance{i}, running...)) {
		if s.Instances[0] == i {
			warnings = append(warnings, fmt.Sprintf(
				"the move separates %s from the other instances on bridge %q of %s; move them too, or %s",
				i.Name, s.Bridge.Name, view.MemberName(i.MemberID), bridges.Conversion(s.Bridge)))
		}
	}
	if tie := bridges.Tie(i, target); tie.Exists() {
		warnings = append(warnings, fmt.Sprintf("the move breaks the network of %s: %s", i.Name, tie))
	}
	return warnings
}

// permitMove refuses the settings that a tenant's move gives an instance, also with the volumes of the member that it moves to.
func permitMove(tenant *state.Tenant, old *state.Instance, moved state.Instance, member string) error {
	if moved.Project != old.Project { // the exceptions of the former project end
		old = nil
	}
	if err := tenant.PermitSettings(old, &moved); err != nil {
		return err
	}
	moved.MemberID = cmp.Or(member, moved.MemberID)
	return tenant.PermitUse(&moved)
}

// runs reports whether an instance of this member should run, and has not been stopped by an evacuation or a failure.
func (s *Server) runs(ctx context.Context, i *state.Instance) bool {
	return i.Running && s.cfg.Instances.Status.States(ctx, []string{i.ID}, instances.StatusOnly)[i.ID].StatusCode != api.Stopped
}

// moveRequest authorizes the destination of a move, and chooses its member.
func (s *Server) moveRequest(c *call, view *raftstore.View, i *state.Instance, post api.InstancePost) (instances.MoveRequest, error) {
	req := instances.MoveRequest{
		Project: post.Project, Name: post.Name, Pool: post.Pool, InstanceOnly: post.InstanceOnly, Config: map[string]string{},
		Devices: map[string]map[string]string{}, Profiles: post.Profiles, Restart: post.Refresh && !post.Live, KillAfter: post.KillAfter,
	}
	project := cmp.Or(post.Project, i.Project)
	if err := cmp.Or(c.caller.mayUse(project), c.mayTarget(view, project)); err != nil {
		return req, err
	}
	for name, device := range post.Devices {
		req.Devices[name] = state.WithoutEmpty(device)
	}
	for _, key := range slices.Sorted(maps.Keys(post.Config)) {
		if !state.IsVolatile(key) {
			req.Config[key] = post.Config[key]
		} else if post.Config[key] != i.Config[key] {
			return req, api.Errorf(api.BadRequest, "A move cannot change the volatile key %q", key).WithHint("set it before or after the move: incus config set")
		}
	}
	target := s.on(c, view)
	if target == "" {
		return req, nil
	}
	req.Config = placement.RecordTarget(req.Config, target)
	var m *state.Member
	var err error
	if group, isGroup := strings.CutPrefix(target, "@"); isGroup && view.Cluster().Enabled {
		m, err = s.cfg.Placement.ForMove(c.Context(), view.View, instances.MovedInstance(view.View, i, req), group, func(ctx context.Context, m *state.Member) (map[string]int64, error) {
			candidate := req
			candidate.Member = m.ID
			return s.cfg.Instances.VerifyMove(ctx, view.View, i, candidate)
		})
	} else {
		m, err = placement.Named(view.View, project, target)
	}
	if err == nil {
		req.Member = m.ID
	}
	return req, err
}
