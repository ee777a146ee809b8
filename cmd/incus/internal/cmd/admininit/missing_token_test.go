package admininit_test

import (
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
)

const (
	bootstrapFile = "config: {core.https_address: '192.0.2.102:8443'}\ncluster:\n  enabled: true\n  server_name: server2\n"
	memberConfig  = "  member_config: [{entity: storage-pool, name: local, key: source, value: /srv/pool}]\n"
)

func TestJoinFileWithoutItsTokenIsRefused(t *testing.T) {
	nameless := strings.Replace(bootstrapFile, "  server_name: server2\n", "", 1)
	for file, want := range map[string]string{
		bootstrapFile + "  cluster_token:\n" + memberConfig:            "line 5: cluster_token is empty",
		bootstrapFile + "  cluster_token: ''\n" + memberConfig:         "line 5: cluster_token is empty",
		bootstrapFile + memberConfig + "  cluster_token: null\n":       "line 6: cluster_token is empty",
		bootstrapFile + "  <<: {cluster_token: ''}\n" + memberConfig:   "cluster_token is empty",
		nameless + "  cluster_token:\n" + memberConfig:                 "line 4: cluster_token is empty",
		nameless + "  cluster_token:\n  server_address: 192.0.2.102\n": "neither a cluster_token",
		nameless: "ServerName is required",
	} {
		s := clitest.Standalone(t, nil)
		if s.Run(file, "admin", "init", "--preseed") {
			t.Errorf("accepted:\n%s", file)
		}
		if got := s.Stderr.String(); !strings.Contains(got, want) || !strings.Contains(got, "Hint: to join a cluster, set cluster_token") {
			t.Errorf("%sgot %s, want %q", file, got, want)
		}
		s.WantNoWrites(t)
	}
}

func TestBootstrapFileWithFieldsOfAJoinWarns(t *testing.T) {
	const printedByIncus = "  member_config: []\n  cluster_address: ''\n  cluster_certificate: ''\n  server_address: ''\n  cluster_token: ''\n"
	for more, fields := range map[string]string{
		"":                                "",
		printedByIncus:                    "",
		"  cluster_token:\n":              "an empty cluster_token",
		"  server_address: 192.0.2.102\n": "server_address",
		memberConfig:                      "member_config (ignored)",
	} {
		s := clitest.Standalone(t, nil)
		want := ""
		if fields != "" {
			want = "Warning: the file has no join token and bootstraps a new cluster, although it has fields of a join: " + fields + "\n"
		}
		if !s.Run(bootstrapFile+more, "admin", "init", "--preseed") || s.Stderr.String() != want {
			t.Errorf("%sgot %q, want %q", more, &s.Stderr, want)
		}
		if put := s.SentPut(t); put.ServerName != "server2" {
			t.Errorf("%ssent %+v", more, put)
		}
	}
}
