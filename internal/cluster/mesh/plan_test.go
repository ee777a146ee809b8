package mesh

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/wireguard"
	"incusd/internal/state"
)

var testPrefix = netip.MustParsePrefix("fd00:1:2::/48")

func describeChanges(changes []wireguard.Change) string {
	return strings.Join(collect.Map(changes, func(c wireguard.Change) string {
		switch {
		case c.Remove:
			return "-" + c.Key
		case c.Endpoint.IsValid():
			return fmt.Sprint(c.Key, c.Addresses, "@", c.Endpoint)
		}
		return fmt.Sprint(c.Key, c.Addresses)
	}), " ")
}

func TestEntriesFollowThePeers(t *testing.T) {
	own, roamed := state.MeshAddress(testPrefix, 2), netip.MustParseAddrPort("203.0.113.1:40000")
	member := api.MeshPeer{Number: 2, Address: "192.168.1.11:8443", Key: "old"}
	rotating, named, invited := member, member, api.MeshPeer{Key: "token", Invited: "fd00:1:2:8000::9", Endpoint: "203.0.113.7"}
	rotating.NextKey = "new"
	named.Address, named.Port, named.Endpoint = "b.lan:8443", 51820, "203.0.113.2"
	working := wireguard.Peer{Addresses: []netip.Addr{own}, Endpoint: roamed, HasSession: true, HasKeepalive: true}
	for name, c := range map[string]struct {
		peer     api.MeshPeer
		observed map[string]wireguard.Peer
		last     netip.AddrPort
		want     string
	}{
		"a new member":                        {peer: member, want: "old[fd00:1:2:2::2]@192.168.1.11:8443"},
		"after a reboot":                      {peer: member, last: roamed, want: "old[fd00:1:2:2::2]@203.0.113.1:40000"},
		"a name needs the resolver":           {peer: named, want: "old[fd00:1:2:2::2]@203.0.113.2:51820"},
		"an invited server":                   {peer: invited, want: "token[fd00:1:2:8000::9]@203.0.113.7:8443"},
		"a member's address in an invitation": {peer: api.MeshPeer{Key: "token", Invited: own.String()}, want: "token[]"},
		"a roamed endpoint stays":             {peer: member, observed: map[string]wireguard.Peer{"old": working}},
		"a removed member":                    {peer: member, observed: map[string]wireguard.Peer{"old": working, "gone": {}}, want: "-gone"},
		"an announced key":                    {peer: rotating, observed: map[string]wireguard.Peer{"old": working}, want: "new[]"},
		"the announced key is in use": {
			peer: rotating, observed: map[string]wireguard.Peer{"old": working, "new": {HasSession: true, Endpoint: roamed}},
			want: "old[] new[fd00:1:2:2::2]@203.0.113.1:40000",
		},
	} {
		l := layout{prefix: testPrefix, peers: []api.MeshPeer{c.peer}}
		if got := describeChanges(planPeers(l, c.observed, map[netip.Addr]route{own: {Endpoint: c.last}})); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	want := "-old old[fd00:1:2:2::2]@203.0.113.1:40000 -new new[]@203.0.113.1:40000"
	if got := describeChanges(planRetry(layout{prefix: testPrefix}, rotating, roamed)); got != want {
		t.Errorf("a retry: got %q, want %q", got, want)
	}
}

func TestSilentPeerIsRetriedUnlessItsPacketsArrive(t *testing.T) {
	var l link
	for n, round := range []struct {
		answered bool
		received int64
		retry    bool
	}{{true, 10, false}, {false, 10, true}, {false, 20, false}, {false, 30, false}, {false, 40, true}, {true, 50, false}} {
		if retry := l.observe(0, round.answered, wireguard.Peer{Received: round.received, HasSession: true}, true); retry != round.retry {
			t.Errorf("round %d: retry is %t", n, retry)
		}
	}
}

const initiationSize = 148

func TestOnlyOneEndRetriesAfterCrossedHandshakes(t *testing.T) {
	for silentRounds := range 2 * forcedRetry {
		nextRetry := func(yields bool) int {
			var l link
			for range silentRounds {
				l.observe(0, false, wireguard.Peer{}, yields)
			}
			for n := range forcedRetry {
				if l.observe(0, false, wireguard.Peer{Received: initiationSize}, yields) {
					return n
				}
			}
			return -1
		}
		if first, second := nextRetry(false), nextRetry(true); second != first+1 {
			t.Errorf("after %d silent rounds, the ends retry in rounds %d and %d", silentRounds, first, second)
		}
	}
}

func TestTheEndThatYieldsRetriesAlthoughInitiationsKeepArriving(t *testing.T) {
	var l link
	retries := 0
	for n := range int64(20) {
		if l.observe(0, false, wireguard.Peer{Received: (n/2 + 1) * initiationSize}, true) {
			retries++
		}
	}
	if retries < 9 {
		t.Errorf("20 rounds have %d retries", retries)
	}
}

func TestKeySwitchWaitsForThoseWhoCouldNotReturn(t *testing.T) {
	self := &state.Member{ID: "self", Number: 2}
	online, offline := state.Member{ID: "a", Name: "a", Number: 1}, state.Member{ID: "a", Name: "a", Number: 1, Offline: true}
	earlier, later := online, online
	earlier.MeshKeys.Next, later.MeshKeys.Next, later.Number = "next", "next", 3
	for name, c := range map[string]struct {
		other               state.Member
		isInvited, isDirect bool
		asked               int
		waitsFor            string
	}{
		"an online member confirms":          {other: online, asked: 1},
		"an offline member behind NAT":       {other: offline, waitsFor: "a is offline"},
		"an offline member on the LAN":       {other: offline, isDirect: true},
		"the key of a token":                 {other: offline, isInvited: true},
		"a member with a lower number first": {other: earlier, waitsFor: "turn of a"},
		"a member with a higher number last": {other: later, asked: 1},
	} {
		asked, waitsFor := planSwitch([]*state.Member{&c.other, self}, nil, self, c.isInvited, func(string) bool { return c.isDirect })
		if len(asked) != c.asked || !strings.Contains(waitsFor, c.waitsFor) || (waitsFor == "") != (c.waitsFor == "") {
			t.Errorf("%s: asks %d, and waits for %q", name, len(asked), waitsFor)
		}
	}
	if _, waitsFor := planSwitch([]*state.Member{self}, []*state.Member{&online}, self, false, nil); waitsFor != "a is joining" {
		t.Errorf("during a join, the switch waits for %q", waitsFor)
	}
}

func TestRecoveredClusterHasTheNewerDirectory(t *testing.T) {
	before, recovered := Directory{Incarnation: 1, Index: 90}, Directory{Incarnation: 2, Index: 40}
	if !before.isOlderThan(recovered) || recovered.isOlderThan(before) || before.isOlderThan(before) {
		t.Error("the order is wrong")
	}
}

func TestRetriesTakeTurnsAndSpareAWorkingSession(t *testing.T) {
	l, endpoints := layout{prefix: testPrefix}, []netip.AddrPort{netip.MustParseAddrPort("203.0.113.1:8443")}
	var silent []retry
	for n := range maxRetries + 1 {
		silent = append(silent, retry{peer: api.MeshPeer{Number: n + 1, Key: fmt.Sprint("k", n)}, link: &link{}, endpoints: endpoints})
	}
	if changes := takeRetries(l, silent); len(changes) != 2*maxRetries {
		t.Errorf("the first round has %d changes", len(changes))
	}
	if first := takeRetries(l, silent)[0]; first.Key != fmt.Sprint("k", maxRetries) {
		t.Errorf("the second round begins with %s", first.Key)
	}
	heard := retry{peer: api.MeshPeer{Number: 2, Key: "k"}, link: &link{}, endpoints: endpoints, keepsSession: true}
	if got := describeChanges(takeRetries(l, []retry{heard})); got != "k[fd00:1:2:2::2]@203.0.113.1:8443" {
		t.Errorf("a peer whose packets arrive gets %q", got)
	}
}

func TestOnlyPublishedAndWorkingAddressesAreEndpoints(t *testing.T) {
	s := New(Config{})
	s.layout.peers = []api.MeshPeer{{Address: "192.168.1.50:8443", Endpoint: "203.0.113.3:40001"}, {Address: "192.168.1.51:8443"}}
	s.record.Routes = map[netip.Addr]route{netip.MustParseAddr("fd00::2"): {Endpoint: netip.MustParseAddrPort("203.0.113.4:10772")}}
	for address, want := range map[string]bool{"203.0.113.3": true, "203.0.113.4": true, "192.168.1.50": false, "192.168.1.51": false} {
		if got := s.IsEndpoint(netip.MustParseAddr(address)); got != want {
			t.Errorf("%s: got %t", address, got)
		}
	}
}

func TestLargePacketsToANarrowerMemberAreNotExpected(t *testing.T) {
	drops := func(to string) api.MeshLink { return api.MeshLink{To: to, Up: true, DropsLarge: true} }
	members := []api.MeshMember{
		{Name: "wide", MTU: 1420, Links: []api.MeshLink{drops("narrow"), drops("silent")}},
		{Name: "narrow", MTU: 1350, Links: []api.MeshLink{drops("wide")}},
		{Name: "silent"},
	}
	clearExpectedDrops(members)
	if members[0].Links[0].DropsLarge || !members[0].Links[1].DropsLarge || !members[1].Links[0].DropsLarge {
		t.Errorf("the members are %+v", members)
	}
}
