package api

import (
	"testing"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

func TestOnlyTrustedClientsLearnTheMembersAndOnlyFromACurrentList(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	one, two := b.member("node1"), b.member("node2")
	b.mustPropose(state.KindLeaderElected, state.LeaderElected{ID: one.ID, Term: 2})
	restricted, asks := b.trustClient(true), map[string]string{api.MembersHeader: "1"}
	require := func(what string, req request, want string) {
		t.Helper()
		req.method, req.path = "GET", "/1.0"
		if got := b.do(req).Header().Get(api.MembersHeader); got != want {
			t.Errorf("%s gets %q, want %q", what, got, want)
		}
	}
	require("a restricted client", request{cert: restricted, header: asks}, one.Address+","+two.Address)
	require("a client that does not ask", request{cert: restricted}, "")
	require("a client without a certificate", request{untrusted: true, header: asks}, "")
	require("an unknown client", request{cert: newPair(t, trust.Client).Cert, header: asks}, "")
	for _, leader := range []string{"", two.ID} {
		b.store.leader = leader
		require("a client of a member that is out of date", request{cert: restricted, header: asks}, "")
	}
}
