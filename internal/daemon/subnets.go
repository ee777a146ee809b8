package daemon

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/network"
	"incusd/internal/resolve"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// peerLookupTimeout limits the resolution of the members' host names. A name that takes longer is not protected.
const peerLookupTimeout = time.Second

// An endpoint is a network.Peer before its host name is resolved.
type endpoint struct {
	address, role string
	local         bool
}

// resolvePeers resolves all endpoints at the same time. It omits wildcards and unknown names.
func (d *Daemon) resolvePeers(ctx context.Context, endpoints []endpoint) []network.Peer {
	ctx, cancel := context.WithTimeout(ctx, peerLookupTimeout)
	defer cancel()
	peers := wait.All(endpoints, func(e endpoint) []network.Peer {
		address := config.CanonicalAddress(e.address, config.DefaultPort)
		host, _, err := net.SplitHostPort(address)
		if err != nil || config.IsWildcard(address) {
			return nil
		}
		found, _ := resolve.Func(d.cfg.Lookup).Addresses(ctx, host)
		return collect.Map(found, func(ip netip.Addr) network.Peer { return network.Peer{Address: ip, Role: e.role, Local: e.local} })
	})
	return slices.Concat(peers...)
}

// peersOf returns the cluster and tunnel addresses of members, and the addresses on which this server listens.
func (d *Daemon) peersOf(ctx context.Context, view *state.View, members []*state.Member) []network.Peer {
	own, keys := d.current.ID(), d.local.Config()
	var endpoints []endpoint
	for _, m := range members {
		if m.ID != own {
			endpoints = append(endpoints, endpoint{m.Address, "the address of member " + m.Name, false})
		}
	}
	for _, key := range []string{config.ClusterAddress, config.CoreAddress} {
		endpoints = append(endpoints, endpoint{keys[key], "this server's " + key, true})
	}
	peers := d.resolvePeers(ctx, endpoints)
	for _, m := range members {
		if view.HasMesh() && m.ID != own {
			peers = append(peers, network.Peer{Address: state.MeshAddress(view.MeshPrefix(), m.Number), Role: "the mesh address of member " + m.Name})
		}
	}
	for _, e := range view.Entities(state.EntityNetwork) {
		o, ok := view.Overlay(e.ID)
		if !ok {
			continue
		}
		for _, m := range members {
			if tunnel, err := netip.ParseAddr(o.Tunnels[m.ID].Address); err == nil {
				peers = append(peers, network.Peer{Address: tunnel, Role: "the tunnel address of member " + m.Name, Local: m.ID == own})
			}
		}
	}
	return peers
}

// protectedPeers returns the addresses whose routes no bridge of this server may capture.
func (d *Daemon) protectedPeers(ctx context.Context) []network.Peer {
	view := d.current.Local()
	return d.peersOf(ctx, view.View, slices.Concat(view.Members(), view.Joining()))
}

// checkSubnets is network.CheckSubnets for this server.
func (d *Daemon) checkSubnets(ctx context.Context, before, next network.Network) ([]string, error) {
	return d.host.CheckSubnets(before, next, d.protectedPeers(ctx))
}

// subnetProblems returns the conflicts between this member's bridges and its other routes.
func (d *Daemon) subnetProblems(ctx context.Context) (problems []api.HostProblem) {
	view := d.current.Local()
	var networks []network.Network
	for _, e := range view.Entities(state.EntityNetwork) {
		if part, ok := e.Members[d.current.ID()]; ok && network.TraitsOf(e.Type).OwnsBridge {
			n := network.Network{Name: e.Name, Type: e.Type, Config: state.WithoutEmpty(e.Config)}
			maps.Copy(n.Config, part.Config)
			networks = append(networks, n)
		}
	}
	if len(networks) == 0 {
		return nil
	}
	// The check repeats on every member, so it resolves only the names of members whose loss matters or needs a cause.
	members := slices.DeleteFunc(view.Members(), func(m *state.Member) bool {
		return resolve.Name(m.Address) != "" && !view.IsVoter(m.ID) && !m.Offline
	})
	overlaps, err := d.host.FindOverlaps(networks, d.peersOf(ctx, view.View, members))
	if err != nil {
		return []api.HostProblem{{
			Severity: api.SeverityNotice, Code: string(findings.HostUnchecked),
			Cause: "the routes could not be checked: " + err.Error(), Remedy: "check that `ip route` works",
		}}
	}
	for _, o := range overlaps {
		problem := api.HostProblem{Severity: api.SeverityWarning, Code: string(findings.SubnetOverlap), Cause: o.Cause, Remedy: o.Remedy}
		if o.Captures {
			problem.Severity, problem.Code = api.SeverityError, string(findings.RouteCaptured)
		}
		problems = append(problems, problem)
	}
	return problems
}

// A joinBuilder also refuses a join whose networks would cut this server off from the members or its gateway.
type joinBuilder struct {
	*entities.Builder
	daemon *Daemon
}

func (b joinBuilder) Check(ctx context.Context, report *api.JoinReport, req api.ClusterPut, kept []api.JoinKept) []api.Error {
	problems := b.Builder.Check(ctx, report, req, kept)
	// The builder does not know the members, and its hint is for a new network.
	problems = slices.DeleteFunc(problems, func(p api.Error) bool { return errors.Is(&p, api.SubnetCaptures) })
	ofMember := func(address string) endpoint { return endpoint{address, "the address of a member", false} }
	endpoints := collect.Map(report.Addresses, ofMember)
	peers := b.daemon.resolvePeers(ctx, append(endpoints, endpoint{req.ServerAddress, "the address of this server", false}))
	for _, e := range report.Entities {
		if e.Kind != state.EntityNetwork {
			continue
		}
		n := network.Network{Name: e.Name, Type: e.Type, Config: state.WithoutEmpty(e.Config)}
		for _, v := range req.MemberConfig {
			if v.Entity == e.Kind && v.Name == e.Name && network.MemberSpecific(e.Type, v.Key) {
				n.Config[v.Key] = v.Value
			}
		}
		if _, err := b.daemon.host.CheckSubnets(network.Network{}, n, peers); err != nil {
			problems = append(problems, *api.Errorf(api.AsError(err).Reason, "network %q: %v", e.Name, err).
				WithHint("on a member, give the network another subnet: incus network edit %s; or move this server out of that subnet", e.Name))
		}
	}
	return problems
}
