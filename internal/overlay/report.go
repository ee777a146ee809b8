package overlay

import (
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// reportTimeout bounds the lookup and the report of one tunnel.
const reportTimeout = 10 * time.Second

// A reporter publishes this member's end of each overlay. It has its own goroutine, so that a slow resolver or a missing
// quorum does not delay the forwarding entries.
type reporter struct {
	cfg Config
	// changed receives a value when problems has changed.
	changed chan struct{}

	mu       sync.Mutex
	problems map[string]error // why the member has no usable tunnel address, by network ID
}

func (r *reporter) problem(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.problems[id]
}

// A source is the input from which a tunnel is determined.
type source struct {
	member string
	// host is an IP address or a host name; empty on a standalone server.
	host     string
	reported state.Tunnel
}

func (r *reporter) run(ctx context.Context) {
	ticker := time.NewTicker(repairInterval)
	defer ticker.Stop()
	var last map[string]source
	for ctx.Err() == nil {
		view := r.cfg.Store.Local()
		sources := sourcesOf(view.View, r.cfg.Store.ID())
		if last == nil || !maps.Equal(sources, last) {
			r.reportAll(ctx, sources)
		}
		last = sources
		select {
		case <-view.WatchEntities():
		case <-tickIf(len(sources) > 0, ticker):
			last = nil
		case <-ctx.Done():
		}
	}
}

// sourcesOf returns the sources of a member's tunnels, by network ID.
func sourcesOf(view *state.View, member string) map[string]source {
	sources := map[string]source{}
	for _, e := range hosted(view, member) {
		var host string
		if m, ok := view.Member(member); ok {
			host, _, _ = net.SplitHostPort(m.Address) // a standalone server has no address
		}
		row, _ := view.Overlay(e.ID)
		sources[e.ID] = source{member, cmp.Or(e.Members[member].Config["overlay.address"], host), row.Tunnels[member]}
	}
	return sources
}

func (r *reporter) reportAll(ctx context.Context, sources map[string]source) {
	problems := map[string]error{}
	for id, s := range sources {
		if err := r.report(ctx, id, s); err != nil {
			problems[id] = err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !reflect.DeepEqual(problems, r.problems) {
		r.problems = problems
		select {
		case r.changed <- struct{}{}:
		default:
		}
	}
}

// report publishes a tunnel if it has changed. If it cannot be determined, the last report stays in force, and the error
// says why.
func (r *reporter) report(ctx context.Context, id string, s source) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	tunnel, err := r.findTunnel(ctx, s)
	if err != nil || tunnel == s.reported {
		return err
	}
	body := state.OverlayReport{NetworkID: id, MemberID: s.member, Tunnel: tunnel}
	if _, err := raftstore.Propose(ctx, r.cfg.Store, state.KindOverlayReport, r.cfg.Now(), nil, body); err != nil {
		r.cfg.Log.Debug("cannot report the tunnel address; retrying", "network", id, "err", err)
	}
	return nil
}

// findTunnel returns the first address of the source that this host has. IPv4 comes first, so that members whose names
// have both versions agree.
func (r *reporter) findTunnel(ctx context.Context, s source) (state.Tunnel, error) {
	if s.host == "" {
		return state.Tunnel{}, nil
	}
	literal, err := netip.ParseAddr(s.host)
	addresses := []netip.Addr{literal}
	if err != nil {
		if addresses, err = r.cfg.Lookup(ctx, s.host); err != nil || len(addresses) == 0 {
			return state.Tunnel{}, api.Errorf(api.Unavailable, "Cannot resolve the member's address %q", s.host).
				WithHint("fix the name's DNS record, or set the member's overlay.address")
		}
	}
	var candidates []netip.Addr
	for _, address := range addresses {
		candidates = append(candidates, address.Unmap().WithZone(""))
	}
	slices.SortFunc(candidates, netip.Addr.Compare)
	if slices.ContainsFunc(candidates, func(a netip.Addr) bool { return !a.IsLoopback() }) {
		candidates = slices.DeleteFunc(candidates, netip.Addr.IsLoopback)
	}
	for _, address := range candidates {
		var mtu int
		if mtu, err = r.cfg.Host.UnderlayMTU(address); err == nil {
			return state.Tunnel{Address: address.String(), MTU: mtu}, nil
		}
	}
	return state.Tunnel{}, err
}
