package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
)

// removedServer starts a server that was removed from a cluster. It still shows the cluster's certificate pair.
func removedServer(t *testing.T, pair tls.Certificate, reason api.Reason) (*clienttest.Server, string) {
	t.Helper()
	server := clienttest.New(t)
	refuse := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(api.HeaderOutcast, string(reason))
		clienttest.Error(w, 503, reason.Error(), api.ErrorMetadata{Reason: reason})
	}
	for _, route := range []string{"GET /1.0", "PATCH /1.0", "GET /1.0/events"} {
		server.Handle(route, refuse)
	}
	return server, server.ServeTLS(t, pair)
}

// A server that was removed or shut out may be the first address that a client knows.
func TestServersWithoutPartInTheClusterAreLeftOut(t *testing.T) {
	pair := clienttest.Pair(t, nil)
	removed, first := removedServer(t, pair, api.MemberRemoved)
	_, second := removedServer(t, pair, api.MemberFenced)
	member, third := served(t, pair)
	member.Reply("PATCH /1.0", struct{}{})
	var told []string
	r := client.Remote{
		Name: "prod", Pinned: pair.Leaf, Addresses: []string{first, second, third},
		LeftOut: func(address string, why error) { told = append(told, address+": "+why.Error()) },
	}
	c := r.Client(client.Options{})
	defer c.Close()
	change := api.ServerPut{Config: api.ConfigMap{"user.x": "1"}}
	for range 2 {
		if _, err := c.Query(t.Context(), http.MethodPatch, "/1.0", change, ""); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{first + ": " + api.MemberRemoved.Error(), second + ": " + api.MemberFenced.Error()}
	if !slices.Equal(told, want) {
		t.Errorf("told %q, want %q", told, want)
	}
	if asked := removed.Lines(); len(asked) != 1 {
		t.Errorf("the removed server was asked %q", asked)
	}
	for _, got := range member.Requests() {
		if got.Body != `{"config":{"user.x":"1"}}` {
			t.Errorf("the member was sent %s", got.Body)
		}
	}
	events, err := r.Client(client.Options{}).Events(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	events.Close()
}

func TestErrorNamesAllServersWhenNoneCanAnswer(t *testing.T) {
	pair := clienttest.Pair(t, nil)
	server, first := removedServer(t, pair, api.MemberRemoved)
	second := clienttest.Refusing(t)
	r := client.Remote{Name: "prod", Pinned: pair.Leaf, Addresses: []string{first, second}}
	c := r.Client(client.Options{})
	defer c.Close()
	want := first + ": " + api.MemberRemoved.Error() + "; " + second + ": connect: connection refused"
	if _, _, err := c.Server(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	server.Reply("GET /1.0", api.Server{}) // the server has joined again
	if _, _, err := c.Server(t.Context()); err != nil {
		t.Errorf("a server that came back: %v", err)
	}
	r.Addresses = r.Addresses[:1]
	server.Refuse("GET /1.0", 403, "gone", api.ErrorMetadata{Reason: api.MemberRemoved})
	if err := ask(t, r); !errors.Is(err, api.MemberRemoved) {
		t.Errorf("the only address: %v", err)
	}
}

// quorumServer starts a member that refuses PATCH /1.0 and PUT /1.0/cluster with reason, or accepts them if reason is empty.
func quorumServer(t *testing.T, pair tls.Certificate, reason api.Reason) (*clienttest.Server, string) {
	t.Helper()
	server, address := served(t, pair)
	server.Handle("GET /1.0/cluster", func(w http.ResponseWriter, _ *http.Request) {
		if reason == api.NoQuorum {
			w.Header().Set("X-Incus-Stale", string(reason))
		}
		w.Header().Set(api.MembersHeader, address)
		clienttest.Sync(w, api.Cluster{Enabled: true})
	})
	for _, route := range []string{"PATCH /1.0", "PUT /1.0/cluster", "PUT /internal/cluster/address"} {
		server.Reply(route, struct{}{})
		if reason != "" {
			server.Refuse(route, 503, "refused by "+address, api.ErrorMetadata{Reason: reason})
		}
	}
	return server, address
}

func TestRequestWithoutQuorumGoesToAMemberThatHasOne(t *testing.T) {
	pair := clienttest.Pair(t, nil)
	stranded, first := quorumServer(t, pair, api.NoQuorum)
	_, second := quorumServer(t, pair, api.NoQuorum)
	member, last := quorumServer(t, pair, "")
	member.Handle("PATCH /1.0", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(api.MembersHeader, last)
		clienttest.Sync(w, struct{}{})
	})
	var used, skipped string
	var members []string
	c := client.Remote{
		Name: "prod", Pinned: pair.Leaf, Addresses: []string{first, second, clienttest.Refusing(t), last},
		Connected: func(address string, _ *x509.Certificate) { used = address },
		LeftOut:   func(address string, _ error) { skipped += address },
		Members:   func(addresses []string) { members = addresses },
	}.Client(client.Options{})
	defer c.Close()
	for range 2 {
		if err := c.PatchServer(t.Context(), api.ServerPut{Config: api.ConfigMap{"user.x": "1"}}, ""); err != nil {
			t.Fatal(err)
		}
		if len(members) != 1 {
			t.Errorf("learned the members %q", members)
		}
	}
	if used != last || skipped != first || len(stranded.Lines()) != 1 {
		t.Errorf("used %s, skipped %s, and sent the first member %q", used, skipped, stranded.Lines())
	}
	if got := member.Requests(); len(got) != 3 || got[1].Body != `{"config":{"user.x":"1"}}` {
		t.Errorf("the member was sent %+v", got)
	}
}

func TestRequestStaysWithItsMember(t *testing.T) {
	for name, test := range map[string]struct {
		first, second api.Reason
		method, path  string
	}{
		"no quorum anywhere": {api.NoQuorum, api.NoQuorum, "PATCH", "/1.0"},
		"unknown outcome":    {api.OutcomeUnknown, "", "PATCH", "/1.0"},
		"its own membership": {api.NoQuorum, "", "PUT", "/1.0/cluster"},
		"its own address":    {api.NoQuorum, "", "PUT", "/internal/cluster/address"},
	} {
		t.Run(name, func(t *testing.T) {
			pair := clienttest.Pair(t, nil)
			_, first := quorumServer(t, pair, test.first)
			other, second := quorumServer(t, pair, test.second)
			var used string
			c := client.Remote{
				Name: "prod", Pinned: pair.Leaf, Addresses: []string{first, second},
				Connected: func(address string, _ *x509.Certificate) { used = address },
			}.Client(client.Options{})
			defer c.Close()
			for range 2 {
				_, err := c.Query(t.Context(), test.method, test.path, struct{}{}, "")
				if !errors.Is(err, test.first) || !strings.Contains(err.Error(), first) {
					t.Errorf("got %v", err)
				}
			}
			if used != first || slices.ContainsFunc(other.Lines(), func(line string) bool { return !strings.HasPrefix(line, "GET") }) {
				t.Errorf("used %s, and sent the other member %q", used, other.Lines())
			}
		})
	}
}

// The second member may have made the change, so the first member's "nothing was changed" would be false.
func TestLostAnswerOfTheSecondMemberIsNotReportedAsNoQuorum(t *testing.T) {
	pair := clienttest.Pair(t, nil)
	_, first := quorumServer(t, pair, api.NoQuorum)
	member, second := quorumServer(t, pair, "")
	member.Handle("PATCH /1.0", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	c := client.Remote{Name: "prod", Pinned: pair.Leaf, Addresses: []string{first, second}}.Client(client.Options{})
	defer c.Close()
	if err := c.PatchServer(t.Context(), api.ServerPut{}, ""); err == nil || errors.Is(err, api.NoQuorum) {
		t.Errorf("got %v", err)
	}
}
