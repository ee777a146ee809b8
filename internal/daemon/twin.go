package daemon

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/doctor"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// twinTime limits one check whether another server runs as this member.
	twinTime = 3 * time.Second
	// askTime is how long other members may take to say where they know this member.
	askTime = time.Second
	// twinPause is the time between two checks while this member hears no leader.
	twinPause = 3 * time.Second
	// askedForTwin is how many members are asked each time. While a large cluster has no leader, every member asks.
	askedForTwin = 5
)

// A copy of a member's whole machine has that member's key, store and name. The cluster finds the member by its
// address. So the server that answers at that address is the member, and the other one is the copy. The copy must not
// take part: it would vote in the member's name.

// watchTwin checks whether this server is a copy of a member. It does so at the start and while the server hears no
// leader, because a leader never calls a copy.
func (d *Daemon) watchTwin() {
	for first := true; ; first = false {
		swapped := d.swap()
		if store := d.current.store.Load(); first || store.Health().NoLeader > twinPause {
			_ = d.checkTwin(d.ctx, store) // it logs what it finds, and every command shows it
		}
		select {
		case <-time.After(twinPause):
		case <-swapped:
		case <-d.ctx.Done():
			return
		}
	}
}

// checkTwin fails with api.MemberCopied if another process answers as this member at the address that the cluster
// knows. From then on this server is kept out of the cluster. If the server is shut out already, checkTwin fails with
// that reason. It blocks for twinTime at most.
func (d *Daemon) checkTwin(ctx context.Context, store *raftstore.Store) error {
	if out := store.ShutOutReason(); out != nil {
		return out
	}
	view := store.Local()
	m, ok := view.Member(store.ID())
	if !ok || !view.Cluster().Enabled || store.Excluded() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, twinTime)
	defer cancel()
	// If this server is the copy, no member sends it changes, so the other members may know a later address.
	others := slices.DeleteFunc(view.Members(), func(o *state.Member) bool { return o.ID == m.ID })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	others = others[:min(len(others), askedForTwin)]
	for _, address := range slices.Compact(append([]string{m.Address}, d.addressesOf(ctx, others, m.Name)...)) {
		if d.isTwin(ctx, store.ID(), address) {
			reason := copyOf(m.Name, address, d.cfg.Paths.Dir)
			store.ShutOut(reason)
			return reason
		}
	}
	return nil
}

// isTwin reports whether another process answers at address with this server's key and ID.
func (d *Daemon) isTwin(ctx context.Context, id, address string) bool {
	transport := d.peers.Pinned(trust.MemberServerName, d.own.pair().Fingerprint())
	defer transport.CloseIdleConnections()
	report, _, err := doctor.AskReport(ctx, transport, address)
	return err == nil && report.ID == id && report.Process != d.process && report.ShutOut == ""
}

// addressesOf asks all these members at the same time for the address of the member called name. It returns each
// different answer once, within askTime.
func (d *Daemon) addressesOf(ctx context.Context, members []*state.Member, name string) []string {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	answers := make(chan string, len(members))
	for _, m := range members {
		go func() {
			var known api.ClusterMember
			call := peer.Call{Method: http.MethodGet, Address: m.Address, Path: "/1.0/cluster/members/" + url.PathEscape(name), Agent: peer.Agent}
			if err := peer.Do(ctx, d.peers.To(m), call, &known); err != nil {
				known.URL = ""
			}
			answers <- strings.TrimPrefix(known.URL, "https://")
		}()
	}
	var out []string
	for range members {
		if address := <-answers; address != "" && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	return out
}

func copyOf(name, address, dir string) *api.Error {
	return api.Errorf(api.MemberCopied, "This server is a copy of member %q, which runs at %s with the same key and store", name, address).
		WithHint("to make this one a new server: stop incusd here, move %s to another place, and start incusd; it may join under a name of its own then. "+
			"If this one is to be %s from now on: stop incusd at %s for good, and restart it here", dir, name, address)
}
