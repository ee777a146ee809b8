package forwards

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// The calls between members.
var (
	// InspectEndpoint is followed by an address; see Service.Inspect.
	InspectEndpoint = peer.Post[peer.None, Inspection]("/internal/network-forwards/addresses/")
	ApplyEndpoint   = peer.Post[peer.None, peer.None]("/internal/network-forwards/apply")
)

const (
	// inspectTimeout and applyTimeout limit the wait for the members.
	inspectTimeout = 2 * time.Second
	applyTimeout   = 10 * time.Second
)

// An Inspection says whether a member can serve a listen address.
type Inspection struct {
	// Local is true if the address is on one of the member's interfaces.
	Local bool `json:"local,omitempty"`
	// InSubnet is true if the address is in one of the member's subnets. Release 0.5.0 sets it only for a local address.
	InSubnet bool `json:"in_subnet,omitempty"`
	// Neighbor is the MAC address of another host that answers for the address.
	Neighbor string `json:"neighbor,omitempty"`
	// NoFirewall is true if nft is not installed.
	NoFirewall bool `json:"no_firewall,omitempty"`
}

// Inspect examines an address on this member. With floating, it also looks for another host that has the address.
func (s *Service) Inspect(ctx context.Context, a netip.Addr, floating bool) (Inspection, error) {
	host := s.cfg.Reconciler.host
	found := Inspection{NoFirewall: !host.HasFirewall()}
	if !floating {
		return found, nil
	}
	if err := s.Apply(ctx); err != nil { // a deleted forward may still have the address
		s.cfg.Log.Debug("cannot apply network forwards before an inspection", "err", err)
	}
	present, err := host.Addresses()
	found.Local = present[a]
	found.InSubnet = host.InSubnet(a)
	if err == nil && !found.Local {
		found.Neighbor = host.NeighborAt(ctx, a).String()
	}
	return found, err
}

// Apply returns when this member has applied all committed changes of forwards.
func (s *Service) Apply(ctx context.Context) error { return s.cfg.Reconciler.Apply(ctx) }

// inspectAll asks the members that would have the rules of a forward about its address.
func (s *Service) inspectAll(ctx context.Context, view *raftstore.View, key state.ForwardKey, listen netip.Addr) []peer.Result[Inspection] {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	floating := key.MemberID == ""
	inspect := InspectEndpoint.With(fmt.Sprintf("%s?floating=%t", listen, floating))
	return onMembers(ctx, s, view, key, inspect, func() (Inspection, error) { return s.Inspect(ctx, listen, floating) })
}

// locate completes a new forward by its address. A cluster-wide one belongs to a member that has the address. It fails if a
// member cannot serve the forward.
func (s *Service) locate(ctx context.Context, view *raftstore.View, f *state.Forward, listen netip.Addr) error {
	answers := s.inspectAll(ctx, view, f.ForwardKey, listen)
	var owners []*state.Member
	var neighbor string
	for _, a := range answers {
		if a.Value.Local {
			owners = append(owners, a.Member)
		}
		neighbor = max(neighbor, a.Value.Neighbor)
	}
	switch {
	case len(owners) > 1:
		return api.Errorf(api.Conflict, "Listen address %s is configured on several members", listen).WithHint("create a forward on each with --target")
	case len(owners) == 1:
		f.MemberID = owners[0].ID
	case neighbor != "":
		return api.Errorf(api.Conflict, "Listen address %s is in use by the host with the MAC address %s", listen, neighbor).
			WithHint("choose an unused address, since the cluster announces it as its own")
	}
	for _, a := range answers {
		if a.Value.NoFirewall && f.AppliesTo(a.Member.ID) {
			return api.Errorf(api.DriverUnavailable, "Network forwards require nft, which is not installed%s", on(view, a.Member)).
				WithHint("install the nftables package")
		}
	}
	return nil
}

// await waits until the members of a forward have applied a committed change. It warns about those that do not respond,
// and fails if one cannot apply the change.
func (s *Service) await(ctx context.Context, key state.ForwardKey) error {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	view := s.cfg.Store.Local()
	failures := map[string]bool{}
	for _, a := range onMembers(ctx, s, view, key, ApplyEndpoint, func() (peer.None, error) { return peer.None{}, s.Apply(ctx) }) {
		switch _, silent := errors.AsType[*peer.ConnectionError](a.Err); {
		case silent || errors.Is(a.Err, api.MemberOffline):
			support.Warn(ctx, []string{fmt.Sprintf("Member %s is not responding; it keeps its previous forwards until its daemon is back", a.Member.Name)})
		case a.Err != nil:
			failures[fmt.Sprintf("%s: %v", on(view, a.Member), a.Err)] = true
		}
	}
	if len(failures) == 0 {
		return nil
	}
	return api.Errorf(api.EntityFailed, "The change was saved, but could not be applied%s", strings.Join(slices.Sorted(maps.Keys(failures)), ";")).
		WithHint("fix the cause; the daemon retries in the background")
}

// on names a member in a message, unless the server is standalone.
func on(view *raftstore.View, m *state.Member) string {
	if !view.Cluster().Enabled {
		return ""
	}
	return " on " + m.Name
}

// onMembers concurrently calls an endpoint on the members that have a forward's rules. For this member it calls local.
func onMembers[T any](
	ctx context.Context, s *Service, view *raftstore.View, key state.ForwardKey, e peer.Endpoint[peer.None, T], local func() (T, error),
) []peer.Result[T] {
	members := slices.DeleteFunc(slices.Clone(view.Hosts()), func(m *state.Member) bool { return !key.AppliesTo(m.ID) })
	return e.CallEach(ctx, s.cfg.Peer, members, peer.None{}, s.cfg.Store.ID(), local)
}
