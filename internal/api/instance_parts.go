package api

import (
	"cmp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/placement"
)

// authorizeParts applies the checks that the routes of volumes and forwards make before their handlers. The commands check the rest.
func (s *Server) authorizeParts(c *call, view *raftstore.View, project string, parts api.InstanceParts) error {
	if n := max(len(parts.NewVolumes), len(parts.ForwardedPorts)); n > state.MaxDevices {
		return api.Errorf(api.TooLarge, "The request has %d new volumes or ports, the limit is %d", n, state.MaxDevices)
	}
	for _, v := range parts.NewVolumes {
		if err := s.knownPool(c, v.Pool); err != nil {
			return err
		}
		if err := checkNew("storage volume", v.Name); err != nil {
			return err
		}
	}
	if len(parts.ForwardedPorts) == 0 {
		return nil
	}
	if err := c.caller.mayUse(view.Owner(project, state.ProjectFeatureNetworks)); err != nil {
		return api.AsError(err).WithHint("that project has the networks; ask an administrator to forward the ports")
	}
	return nil
}

// placeParts is placeLaunch for a request with parts. If the cluster chooses a member that would ignore them, this one takes the
// instance, unless the request, a placement group or this member's own settings restrict the choice.
func (s *Server) placeParts(c *call, view *raftstore.View, l placement.Launch) (*state.Member, error) {
	m, err := s.placeLaunch(c, view, l)
	if err != nil {
		return nil, err
	}
	refusal := s.requirePartsOn(c, m)
	if refusal == nil {
		return m, nil
	}
	s.cfg.Placement.Release(c.Context(), l.Instance)
	config, _ := view.Expand(l.Instance)
	self, ok := s.self(view)
	if !ok || cmp.Or(self.Config["scheduler.instance"], "all") != "all" || c.param("target")+config[state.PlacementGroupKey] != "" {
		return nil, refusal
	}
	if _, err := placement.Named(view.View, l.Instance.Project, self.Name); err != nil {
		return nil, refusal
	}
	return nil, nil
}

// requirePartsOn refuses to forward a request with parts to a member that would ignore them. m is nil for this member.
func (s *Server) requirePartsOn(c *call, m *state.Member) error {
	if m == nil || m.Has(state.FeatureInstanceParts) {
		return nil
	}
	var server api.ServerUntrusted // the row does not show an upgrade before the store format is raised
	ask := peer.Call{Method: "GET", Address: m.Address, Path: "/1.0", Agent: peer.Agent}
	if err := peer.Do(c.Context(), s.cfg.Peer(m), ask, &server); err != nil {
		return unreachable(m, err)
	}
	if slices.Contains(server.APIExtensions, api.ExtensionInstanceParts) {
		return nil
	}
	return api.Errorf(api.UpgradeUnfinished, "The member %q runs a release that cannot add volumes, ports or SSH keys in this request", m.Name).
		WithHint("finish the upgrade, or use an upgraded member for the instance")
}

// persistingOnOwner is forwardToOwner for a request that may have the fields of api.ExtensionInstanceParts.
func persistingOnOwner(handle instanceHandler) handler {
	return onInstance(func(s *Server, c *call, view *raftstore.View, i *state.Instance) (reply, error) {
		if post := peekBody[api.InstancePersistPost](c); len(post.NewVolumes) > 0 || post.KeepRunning {
			m, err := s.remoteOwner(c, view, i)
			if err != nil {
				return reply{}, err
			}
			if err := s.requirePartsOn(c, m); err != nil {
				return reply{}, err
			}
		}
		return forwardToOwner(handle)(s, c)
	})
}

// describeParts returns the detail of an audit entry, which names the new volumes and ports.
func describeParts(parts api.InstanceParts) string {
	var all []string
	for _, v := range parts.NewVolumes {
		all = append(all, "volume "+v.Pool+"/"+v.Name)
	}
	for _, p := range parts.ForwardedPorts {
		all = append(all, "forward "+p.ListenAddress+" "+p.ListenPort+"/"+p.Protocol)
	}
	if len(parts.SSHKeys) > 0 {
		all = append(all, "SSH keys")
	}
	return strings.Join(all, ", ")
}
