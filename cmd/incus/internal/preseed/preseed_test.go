package preseed

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
)

// The same file can be used for the first server and for those that join it.
func TestBootstrapUsesServerAddress(t *testing.T) {
	for preseed, want := range map[string]api.ConfigMap{
		"{config: {core.https_address: 10.0.0.2}, cluster: {enabled: true, server_name: a}}": {"core.https_address": "10.0.0.2", "cluster.https_address": "10.0.0.2"},
		"{config: {core.https_address: ':8443'}, cluster: {enabled: true, server_name: a, server_address: 10.0.0.2}}": {
			"core.https_address": ":8443", "cluster.https_address": "10.0.0.2:8443"},
		"{cluster: {enabled: true, server_name: a, server_address: 10.0.0.2}}": {"cluster.https_address": "10.0.0.2:8443"},
		"{config: {cluster.https_address: 10.0.0.3}, cluster: {enabled: true, server_name: a, server_address: 10.0.0.2}}": {
			"cluster.https_address": "10.0.0.3"},
	} {
		p, err := Parse([]byte(preseed))
		if err != nil {
			t.Errorf("%s: %v", preseed, err)
			continue
		}
		if diff := cmp.Diff(want, p.configFor(false)); diff != "" {
			t.Errorf("%s: -want +got:\n%s", preseed, diff)
		}
	}
}

func FuzzParsePreseed(f *testing.F) {
	f.Add([]byte("config: {a: 1}\ncluster: {enabled: true, server_name: a}"))
	f.Add([]byte("cluster: {enabled: true, server_address: a, cluster_token: e30=}"))
	f.Add([]byte("a: &a [*a]"))
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := Parse(data)
		if err == nil && p.Joins() && p.Cluster.ServerAddress == "" {
			t.Error("a join without an address was accepted")
		}
	})
}

func TestPreseedAcceptsURLsAsAddresses(t *testing.T) {
	p, err := Parse([]byte(`config: {core.https_address: "https://10.0.0.2:8443/"}
cluster: {enabled: true, server_name: a, server_address: "https://10.0.0.2:8443"}`))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(api.ConfigMap{"core.https_address": "10.0.0.2:8443", "cluster.https_address": "10.0.0.2:8443"}, p.configFor(false)); diff != "" {
		t.Error(diff)
	}
}
