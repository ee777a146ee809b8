package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/host/network"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// getSubnetVerdict is where a member says whether its host can take the subnets of a bridge.
var getSubnetVerdict = peer.Get[subnetVerdict]("/internal/networks/subnet-check")

// subnetCheckTimeout leaves a member time to resolve the other members' names.
const subnetCheckTimeout = 3 * time.Second

// subnetKeys are the cluster-wide keys that route subnets to a bridge.
var subnetKeys = []string{"ipv4.address", "ipv6.address", "ipv4.routes", "ipv6.routes"}

// A subnetVerdict is one member's answer at getSubnetVerdict.
type subnetVerdict struct {
	Refusal  *api.Error `json:"refusal,omitempty"`
	Overlaps []string   `json:"overlaps,omitempty"`
	// IsTaken says that an interface that is no managed network has the bridge's name.
	IsTaken bool `json:"is_taken,omitempty"`
	// Captured is a route of the host that the bridge would take over, if any.
	Captured network.Route `json:"captured,omitzero"`
}

// bridgeChange returns a bridge as this member has it, and as it would be with config. before is zero for a new bridge.
func (s *Server) bridgeChange(name string, config map[string]string) (before, next network.Network) {
	next = network.Network{Name: name, Type: network.DefaultType, Config: state.WithoutEmpty(config)}
	view := s.cfg.Store.Local()
	row, ok := view.Network(defaultName, name)
	if !ok || row.Deleting {
		return before, next
	}
	if row.Created {
		before = network.Network{Name: name, Type: row.Type, Config: row.Config}
	}
	if view.Cluster().Enabled || !row.Created { // otherwise config has the member-specific keys
		maps.Copy(next.Config, row.Members[s.cfg.Store.ID()].Config)
	}
	return before, next
}

func (s *Server) subnetVerdict(ctx context.Context, name string, config map[string]string) subnetVerdict {
	if s.cfg.CheckSubnets == nil || s.cfg.Store.Local().IsWitness(s.cfg.Store.ID()) {
		return subnetVerdict{}
	}
	before, next := s.bridgeChange(name, config)
	overlaps, err := s.cfg.CheckSubnets(ctx, before, next)
	if err != nil {
		return subnetVerdict{Refusal: api.AsError(err)}
	}
	interfaces, _ := s.cfg.Entities.Interfaces(ctx) // the creation reports a failure
	routes, err := s.cfg.Routes()
	if err != nil {
		return subnetVerdict{Refusal: api.AsError(err)}
	}
	verdict := subnetVerdict{Overlaps: overlaps}
	verdict.IsTaken = slices.ContainsFunc(interfaces, func(n api.Network) bool { return n.Name == name })
	verdict.Captured, _ = network.CapturedRoute(network.Network{Name: name}, next, routes)
	return verdict
}

// subnetCheckGet answers checkSubnets of another member: GET /internal/networks/subnet-check?name=NAME&KEY=VALUE.
func (s *Server) subnetCheckGet(c *call, _ peer.None) (subnetVerdict, error) {
	config := map[string]string{}
	for _, key := range subnetKeys {
		config[key] = c.param(key)
	}
	return s.subnetVerdict(c.Context(), c.param("name"), config), nil
}

// checkNewSubnets is checkSubnets for a request that creates a network.
func (s *Server) checkNewSubnets(c *call, project string, post api.NetworksPost) error {
	if before, _ := s.bridgeChange(post.Name, nil); before.Name != "" || network.ValidateName(network.DefaultType, post.Name) != nil {
		return nil // the request is refused, or repeats a failed creation
	}
	return s.checkSubnets(c, project, cmp.Or(post.Type, network.DefaultType), post.Name, post.Config)
}

// checkSubnets asks the online members about the new subnets of a bridge, before any host changes. It fails if they would cut a
// member off, and warns about other overlaps. A member that does not answer checks them when it applies the change.
func (s *Server) checkSubnets(c *call, project, kind, name string, config map[string]string) error {
	view := s.cfg.Store.Local()
	// The verdicts describe the hosts, so a caller that may not change the network gets none.
	mayChange := view.Owner(project, state.ProjectFeatureNetworks) == defaultName && c.caller.mayUse(defaultName) == nil
	if !mayChange || !network.TraitsOf(kind).OwnsBridge || s.targetOf(c) != "" || !network.AddsSubnets(s.bridgeChange(name, config)) {
		return nil
	}
	warnings, err := s.askSubnets(c.Context(), view, name, config, false)
	support.Warn(c.Context(), warnings)
	return err
}

// askSubnets returns the members' warnings about the subnets of a bridge, or the first refusal. With isImported,
// a taken name and a captured route are refusals too, because nobody has chosen the bridge for these hosts.
func (s *Server) askSubnets(
	ctx context.Context, view *raftstore.View, name string, config map[string]string, isImported bool,
) (warnings []string, err error) {
	query := url.Values{"name": {name}}
	for _, key := range subnetKeys {
		query.Set(key, config[key])
	}
	own := view.MemberName(s.cfg.Store.ID())
	verdicts := map[string]subnetVerdict{own: s.subnetVerdict(ctx, name, config)}
	if verdicts[own].Refusal == nil {
		for m, v := range askWithin(ctx, s, subnetCheckTimeout, s.online(view), getSubnetVerdict.With("?"+query.Encode())) {
			verdicts[m.Name] = v
		}
	}
	on := func(members ...string) string {
		if !view.Cluster().Enabled {
			return ""
		}
		return " on " + strings.Join(members, ", ")
	}
	for _, m := range view.Members() {
		if _, answered := verdicts[m.Name]; isImported && !answered && !m.Witness {
			warnings = append(warnings, fmt.Sprintf("Member %s was not checked for the name and the subnets of the network %q", m.Name, name))
		}
	}
	having := map[string][]string{} // the members, by overlap
	for _, member := range slices.Sorted(maps.Keys(verdicts)) {
		if refusal := verdicts[member].Refusal; refusal != nil {
			return nil, api.Errorf(refusal.Reason, "Cannot configure network %q%s: %s", name, on(member), refusal.Message).WithHint("%s", refusal.Hint)
		}
		if isImported && verdicts[member].IsTaken {
			return nil, api.Errorf(api.Conflict, "network %q: %s has an interface of that name", name, member).
				WithHint("give the network another name in a preseed, with an entry in the list rename")
		}
		if route := verdicts[member].Captured; isImported && route.To.IsValid() {
			return nil, api.Errorf(api.Conflict, "network %q: it would take over the route of %s to %s", name, member, route).
				WithHint("if that route leads to the joining server, set bridge.mode=overlay on the network, and delete the route; " +
					"otherwise give the network another subnet")
		}
		for _, overlap := range verdicts[member].Overlaps {
			having[overlap] = append(having[overlap], member)
		}
	}
	for _, overlap := range slices.Sorted(maps.Keys(having)) {
		warnings = append(warnings,
			fmt.Sprintf("%s%s; a host reaches the common addresses on only one of the two interfaces", overlap, on(having[overlap]...)))
	}
	return warnings, nil
}
