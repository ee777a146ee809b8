package admininit_test

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

const (
	invitation  = "POST /internal/cluster/mesh/invitation"
	meshAddress = "[fd00:1:2:1::1]:8443"
)

func newFakeMesh(t *testing.T) *fakeCluster {
	c := newFakeCluster(t)
	c.token.Mesh = &api.Mesh{Prefix: "fd00:1:2::/48", Peers: []api.MeshPeer{{Number: 1, Address: "10.0.0.1:8443", Key: "key"}}}
	return c
}

// joinBothWays runs check after a join by the dialogue, and after one by a preseed. setup prepares each server.
func (c *fakeCluster) joinBothWays(t *testing.T, setup, check func(*clitest.Shell)) {
	for stdin, args := range map[string]string{
		"yes\n\nyes\nTOKEN\nyes\nno\n": "admin init",
		"cluster: {enabled: true, server_address: 192.0.2.7, cluster_token: TOKEN}": "admin init --preseed",
	} {
		s := c.joiner(t)
		setup(s)
		s.Run(strings.ReplaceAll(stdin, "TOKEN", c.token.String()), strings.Fields(args)...)
		check(s)
	}
}

func TestJoinFindsAMemberInTheMeshOrAtTheTokensAddresses(t *testing.T) {
	c := newFakeMesh(t)
	for _, tt := range []struct {
		inMesh    []string
		reachable string
	}{
		{[]string{meshAddress}, meshAddress},     // the cluster is behind NAT
		{[]string{meshAddress}, "10.0.0.1:8443"}, // the client is on another host
		{nil, "10.0.0.1:8443"},
	} {
		c.joinBothWays(t, func(s *clitest.Shell) {
			s.Reply(invitation, tt.inMesh)
			s.System.FindMember = func(_ context.Context, token *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
				if !slices.Contains(token.Addresses, tt.reachable) {
					return "", nil, api.NoMemberReachable
				}
				return tt.reachable, c.cert, nil
			}
		}, func(s *clitest.Shell) {
			if put := s.SentPut(t); s.ExitCode != 0 || put.ClusterAddress != tt.reachable || put.ClusterToken != c.token.String() {
				t.Errorf("sent %+v; %s", put, &s.Stderr)
			}
			if tt.reachable != meshAddress {
				if slices.Contains(s.Lines(), invitation) {
					t.Error("the client has entered the mesh, although a member answers outside it")
				}
				return
			}
			if got, want := s.Body(t, invitation), fmt.Sprintf(`{"token":%q,"server_address":"192.0.2.7:8443"}`, c.token.String()); got != want {
				t.Errorf("sent %s, want %s", got, want)
			}
		})
	}
}

func TestFailedInvitationEndsAJoinThatReachesNoMemberWithItsRemedy(t *testing.T) {
	newFakeMesh(t).joinBothWays(t, func(s *clitest.Shell) {
		s.Refuse(invitation, http.StatusBadRequest, "forward UDP port 8443", nil)
		s.System.FindMember = func(context.Context, *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
			return "", nil, api.NoMemberReachable
		}
	}, func(s *clitest.Shell) {
		if s.ExitCode != 1 || !strings.Contains(s.Stderr.String(), "forward UDP port 8443") || strings.Contains(s.Stdout.String(), confirmLoss) ||
			slices.Contains(s.Lines(), "PUT /1.0/cluster") {
			t.Errorf("requests %q, stderr %s", s.Lines(), &s.Stderr)
		}
	})
}

func TestPreseedEnablesTheMeshAfterTheBootstrap(t *testing.T) {
	s := clitest.Standalone(t, nil)
	s.MustRun(t, "config: {core.https_address: '192.0.2.7:8443', cluster.mesh: true}\ncluster: {server_name: m1, enabled: true}", "admin", "init", "--preseed")
	var writes []string
	for _, r := range s.Requests() {
		if !strings.HasPrefix(r.Line, "GET ") {
			writes = append(writes, fmt.Sprint(r.Line, " ", strings.Contains(r.Body, `"cluster.mesh":"true"`)))
		}
	}
	if want := []string{"PATCH /1.0 false", "PUT /1.0/cluster false", "PATCH /1.0 true"}; !slices.Equal(writes, want) {
		t.Errorf("the writes are %q, want %q", writes, want)
	}
}

func TestJoinRefusesAMeshPortInThePreseed(t *testing.T) {
	c := newFakeMesh(t)
	s := c.joiner(t)
	preseed := "{config: {cluster.mesh_port: 51820}, cluster: {enabled: true, server_address: 192.0.2.7, cluster_token: " + c.token.String() + "}}"
	s.Run(preseed, "admin", "init", "--preseed")
	if s.ExitCode != 1 || !strings.Contains(s.Stderr.String(), "incus cluster add NAME --mesh-port 51820") || slices.Contains(s.Lines(), "PUT /1.0/cluster") {
		t.Errorf("requests %q, stderr %s", s.Lines(), &s.Stderr)
	}
}
