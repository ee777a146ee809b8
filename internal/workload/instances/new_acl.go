package instances

import (
	"context"
	"errors"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/state"
	"incusd/internal/workload/acls"
)

// PrepareCreateACL prepares to create a network ACL, and to attach it to a NIC. One command does both, so a refusal or a crash leaves
// no ACL behind.
func (s *Service) PrepareCreateACL(view *state.View, i *state.Instance, post api.InstanceACLsPost, by *api.EventRequestor) (Task, error) {
	if _, _, err := s.draftACL(view, i, post, by); err != nil {
		return nil, err
	}
	return func(ctx context.Context, _ Progress) error {
		return s.runners.do(ctx, i.ID, opUpdate, func(r *runner) (err error) {
			for range updateAttempts {
				if err = r.createACL(ctx, post, by); !errors.Is(err, api.PreconditionFail) {
					break
				}
			}
			return err
		})
	}, nil
}

// createACL changes the row first, unlike an update, because a host gets the rules of an ACL only from the store.
func (r *runner) createACL(ctx context.Context, post api.InstanceACLsPost, by *api.EventRequestor) error {
	view, i, err := r.loadLinearizably(ctx)
	if err != nil {
		return err
	}
	acl, next, err := r.draftACL(view, i, post, by)
	if err != nil {
		return err
	}
	if err := r.cfg.Propose(ctx, state.KindInstanceACL, state.InstanceACL{ACL: acl, Update: updateOf(i, next)}, by); err != nil {
		return err
	}
	_ = r.configureFromStore(ctx) // it logs its failure, which may concern another device, and schedules a retry
	return r.cfg.ACLs.Await(ctx)
}

// draftACL returns the validated rows that a request asks for.
func (h *host) draftACL(
	view *state.View, i *state.Instance, post api.InstanceACLsPost, by *api.EventRequestor,
) (acl state.ACL, next *state.Instance, err error) {
	_, devices := view.Expand(i)
	nic := devices[post.Device]
	bridge := view.BridgeOf(i.Project, nic)
	if bridge == nil {
		return acl, nil, api.Errorf(api.BadRequest, "The instance has no NIC %.80q on a managed bridge or overlay", post.Device).
			WithHint("see incus config show --expanded %s", commandTarget(i))
	}
	if err := view.PermitNewACL(i.Project, post.Name, bridge); err != nil {
		return acl, nil, err
	}
	acl = state.ACL{
		Object:  state.Object{Project: bridge.Project, Name: post.Name},
		Ingress: collect.Map(post.Ingress, api.NetworkACLRule.Normalized), Egress: collect.Map(post.Egress, api.NetworkACLRule.Normalized),
	}
	former, _ := view.ACLPolicyOf(i.Project, nic) // draftUpdate reports the error
	if !former.Filters() {                        // beside other ACLs, such rules would open what those have closed
		acl.Ingress, acl.Egress = keepOpen(acl.Ingress), keepOpen(acl.Egress)
	}
	withACL, err := view.TryACL(acl)
	if err != nil {
		return acl, nil, err
	}
	names := append(api.ParseList(nic[state.ACLsKey]), post.Name)
	put := Show(view, i, nil).InstancePut
	collect.Put(&put.Devices, post.Device, api.ConfigMap(collect.Merge(nic, map[string]string{state.ACLsKey: strings.Join(names, ",")})))
	if next, err = draftUpdate(withACL, i, put, by); err != nil {
		return acl, nil, err
	}
	if closed := withACL.ClosedPorts(next, post.Device); len(closed) > 0 && !former.Filters() && !post.ClosePorts {
		return acl, nil, api.Errorf(api.Conflict, "The first ACL of the NIC would close these published ports: %.400s", strings.Join(closed, ", ")).
			WithHint("allow them in the rule, or close them with --close-ports")
	}
	if !i.Running {
		return acl, next, nil
	}
	_, devices = withACL.Expand(next)
	return acl, next, h.cfg.ACLs.Check(h.ctx, acls.BridgesOf(withACL, i.Project, devices)) // this host would disconnect the NIC
}

// keepOpen adds a rule that allows everything else to the rules of a direction, unless one of them allows something. The default
// action would otherwise reject all its traffic.
func keepOpen(rules []api.NetworkACLRule) []api.NetworkACLRule {
	if slices.ContainsFunc(rules, func(r api.NetworkACLRule) bool { return r.Action == aclrule.Allow && r.State != "disabled" }) {
		return rules
	}
	return append(rules, api.NetworkACLRule{Action: aclrule.Allow, State: "enabled", Description: "All other traffic"})
}
