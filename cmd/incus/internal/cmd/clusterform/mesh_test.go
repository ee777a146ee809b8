package clusterform_test

import (
	"net/http"
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
)

// The cluster is complete, as after a command that was interrupted before its last step.
func TestRepeatedFormEnablesTheMesh(t *testing.T) {
	const file = "initiator: node1\nsession_passphrase: secret\nsystems: [{name: node1}]\n"
	for args, stdin := range map[string]string{
		"--expect node1 --mesh": "",
		"--preseed --mesh":      file,
		"--preseed":             file + "config: {cluster.mesh: true}",
	} {
		s, command := clitest.Clustered(t), strings.Fields("cluster form "+args)
		s.Reply("PATCH /1.0", struct{}{})
		if !s.Run(stdin, command...) || s.Body(t, "PATCH /1.0") != `{"config":{"cluster.mesh":"true"}}` {
			t.Errorf("%s: requests %q, stderr %s", args, s.Lines(), &s.Stderr)
		}
		s.Refuse("PATCH /1.0", http.StatusBadRequest, "node2 has no WireGuard", nil)
		if s.Run(stdin, command...) || !strings.Contains(s.Stderr.String(), "incus config set cluster.mesh=true\nError: node2 has no WireGuard") {
			t.Errorf("%s: stderr %s", args, &s.Stderr)
		}
	}
}

func TestMeshFlagIsOnlyForTheInitiator(t *testing.T) {
	clitest.NewShell(t).MustFail(t, "Error: --mesh is for the first server, a passphrase for the others\nHint: see incus cluster form --help\n",
		"", "cluster", "form", "--mesh", "maple orbit")
}
