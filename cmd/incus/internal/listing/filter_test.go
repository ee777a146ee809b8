package listing_test

import (
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/listing"
)

func TestFiltersBecomeExpressions(t *testing.T) {
	check := func(args, want string, got listing.Filter) {
		t.Helper()
		if got.Expression != want {
			t.Errorf("%q: got %q, want %q", args, got.Expression, want)
		}
	}
	for args, want := range map[string]string{
		"":                          "",
		"node1":                     "server_name eq (^node1$|^node1.*)",
		"node1 user.x=1":            "server_name eq (^node1$|^node1.*) and config.user.x eq 1",
		"config.user.x=1":           "config.user.x eq 1",
		"status=online":             "status eq online",
		"state=online":              "status eq online",
		"name=one":                  "server_name eq one",
		"roles=database-leader":     "roles eq database-leader",
		"node1 node2":               "server_name eq (^node1$|^node1.*|^node2$|^node2.*)",
		"failure_domain=a message=": `failure_domain eq a and message eq ""`,
	} {
		check(args, want, listing.ParseFilter[api.ClusterMember](strings.Fields(args)))
	}
	for args, want := range map[string]string{
		"type=bridge":                "type eq bridge",
		"br,type=bridge,managed=yes": "name eq (^br$|^br.*) and type eq bridge and managed eq yes",
		"type=bridge,physical":       "type eq bridge,physical",
		"name=br0":                   "name eq br0",
		"^br.$":                      "name eq (^br.$|^^br.$.*)",
		"a_b description=the_old":    `name eq "(^a b$|^a b.*)" and description eq "the old"`,
	} {
		check(args, want, listing.ParseFilter[api.Network](clitest.SplitArgs(args)))
	}
}

func TestListsAcceptFilters(t *testing.T) {
	lists := map[string]string{
		"storage list": "/1.0/storage-pools", "network list": "/1.0/networks", "profile list": "/1.0/profiles", "project list": "/1.0/projects",
		"cluster group list": "/1.0/cluster/groups", "storage volume list local": "/1.0/storage-pools/local/volumes",
	}
	for command, path := range lists {
		s := clitest.Clustered(t)
		s.Reply("GET "+path, []struct{}{})
		for filter, expression := range map[string]string{"": "", " name=v": "filter=name+eq+v&", " de": "filter=name+eq+%28%5Ede%24%7C%5Ede.%2A%29&"} {
			s.MustRun(t, "", strings.Fields(command+filter)...)
			if lines := s.Lines(); lines[len(lines)-1] != "GET "+path+"?"+expression+"recursion=1" {
				t.Errorf("%s%s: asked %s", command, filter, lines[len(lines)-1])
			}
		}
	}
}

func TestEmptyListWarnsOfUnknownKeys(t *testing.T) {
	s := clitest.Clustered(t)
	s.Handle("GET /1.0/networks", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("filter") {
			clienttest.Sync(w, []api.Network{})
			return
		}
		clienttest.Sync(w, []api.Network{{Name: "lan", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"parent": "eth0"}}}})
	})
	if !s.Run("", "network", "list", "tipe=bridge", "-f", "csv") || s.Stderr.String() != "Warning: no listed entry has the key \"tipe\"\n" {
		t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
	}
	s.MustRun(t, "", "network", "list", "parent=eth1", "-f", "csv")
	s.MustRun(t, "", "network", "list", "user.x=1", "-f", "csv")
}
