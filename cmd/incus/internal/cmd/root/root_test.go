package root_test

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/root"
	"incusd/internal/shared/buildinfo"
)

func TestOutputMatchesIncus(t *testing.T) {
	for _, tt := range []struct{ file, args string }{
		{"cluster-list.table.out", "cluster list"},
		{"cluster-list.table.out", "cluster ls local:"},
		{"cluster-list.all-columns.out", "cluster list -c nurafdsm"},
		{"cluster-list.all-columns.out", "cluster list -c n,u,r,a,f,d,s,m"},
		{"cluster-list.compact.out", "cluster list -f compact"},
		{"cluster-list.csv.out", "cluster list -f csv"},
		{"cluster-list.csv-header.out", "cluster list -f csv,header"},
		{"cluster-list.csv-noheader.out", "cluster list -f csv,noheader"},
		{"cluster-list.json.out", "cluster list -f json"},
		{"cluster-list.yaml.out", "cluster list -f yaml"},
		{"cluster-list.markdown.out", "cluster list -f markdown"},
		{"cluster-list-tokens.table.out", "cluster list-tokens"},
		{"cluster-list-tokens.compact.out", "cluster list-tokens -f compact"},
		{"cluster-list-tokens.csv.out", "cluster list-tokens -f csv"},
		{"cluster-list-tokens.json.out", "cluster list-tokens -f json"},
		{"cluster-show.node1.out", "cluster show node1"},
		{"cluster-show.node1.out", "cluster show local:node1"},
		{"cluster-info.node1.out", "cluster info node1"},
		{"config-show.out", "config show"},
		{"info.out", "info"},
		{"operation-list.out", "operation list"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			s := clitest.Clustered(t)
			if diff := cmp.Diff(clitest.Golden(t, tt.file), s.MustRun(t, "", strings.Fields(tt.args)...)); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

func TestErrorsMatchIncus(t *testing.T) {
	for _, tt := range []struct{ file, args string }{
		{"cluster-get.missing.err", "cluster get node1 nokey"},
		{"cluster-list.bad-column.err", "cluster list -c X"},
		{"cluster-enable-again.err", "cluster enable node1"},
		{"cluster-show.missing.err", "cluster show nope"},
		{"query-member-missing.err", "query /1.0/cluster/members/nope"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			clitest.Clustered(t).MustFail(t, clitest.Golden(t, tt.file), "", strings.Fields(tt.args)...)
		})
	}
}

func TestHintsAndProblemsFollowTheError(t *testing.T) {
	s := clitest.Clustered(t)
	s.Refuse("GET /1.0/cluster/members/node2", 403, "no", api.ErrorMetadata{Reason: api.TokenUsed, Hint: "issue another"})
	s.MustFail(t, "Error: no\nHint: issue another\n", "", "cluster", "show", "node2")
	s.MustFail(t, "Error: no\nReason: token_used\nHint: issue another\n", "", "cluster", "show", "node2", "-v")
	s.Refuse("GET /1.0/cluster/members/node2", 400, "2 problems", api.ErrorMetadata{
		Reason: api.JoinRefused, Hint: "mend both",
		Problems: []api.Error{{Reason: api.ClockSkew, Message: "clock"}, {Reason: api.NameTaken, Message: "name", Hint: "another"}},
	})
	s.MustFail(t, "Error: 2 problems\n - clock\n   Hint: "+api.ClockSkew.Hint()+"\n - name\n   Hint: another\nHint: mend both\n",
		"", "cluster", "show", "node2")
}

func TestStaleResponseWarnsOnce(t *testing.T) {
	s := clitest.Clustered(t)
	for _, route := range []string{"GET /1.0/cluster", "GET /1.0/cluster/members"} {
		answer := any(api.Cluster{Enabled: true})
		if strings.HasSuffix(route, "members") {
			answer = []api.ClusterMember{}
		}
		s.Handle(route, clitest.StaleResponse(answer))
	}
	if !s.Run("", "cluster", "list", "-f", "csv") {
		t.Fatal(&s.Stderr)
	}
	want := "Warning: this cluster has no quorum (no_quorum); showing this member's last known state (index 7, since 2026/11/22 08:57 UTC)\n" +
		"Warning: 1 of 3 voters answers, 2 are needed; start the missing voters: node2, node3. To find the cause: incus cluster doctor\n"
	if diff := cmp.Diff(want, s.Stderr.String()); diff != "" {
		t.Error(diff)
	}
}

func TestWithoutDaemonTheErrorNamesTheSocket(t *testing.T) {
	s := clitest.NewShell(t)
	path := filepath.Join(s.Dir, "no.socket")
	s.System.LocalClient = func(opts client.Options) *client.Client { return client.Unix(path, opts) }
	s.MustFail(t, "Error: The incus daemon doesn't appear to be started (socket path: "+path+")\n"+
		"Hint: start incusd (systemctl start incus), or set INCUS_DIR to the state directory of a running one\n", "", "cluster", "list")
	want := "Client version: 7.3\nServer version: unreachable\nClient build: " + buildinfo.Version() + "\nServer build: unreachable\n"
	if got := s.MustRun(t, "", "version"); got != want {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: Daemon still not running after 1s timeout (The incus daemon doesn't appear to be started (socket path: "+path+"))\n"+
		"Hint: check the daemon log to see what it is waiting for\n", "", "admin", "waitready", "-t", "1")
}

func TestUnknownRemotesAreRejected(t *testing.T) {
	const hint = "Hint: known remotes: docker, images, local; to add it: incus remote add web ADDRESS\n"
	s := clitest.Clustered(t)
	for _, args := range []string{"cluster list web:", "cluster show web:node1", "query web:/1.0", "config get web: user.x"} {
		s.MustFail(t, "Error: The remote \"web\" doesn't exist\n"+hint, "", strings.Fields(args)...)
	}
	s.Env["INCUS_REMOTE"] = "web"
	s.MustFail(t, "Error: The remote \"web\" doesn't exist\n"+hint, "", "cluster", "list")
	s.MustRun(t, "", "cluster", "list", "local:")
	s.MustRun(t, "", "cluster", "list", "--force-local")
	s.MustFail(t, "Error: The remote \"web\" doesn't exist\nHint: --force-local ignores the remotes in config.yml\n",
		"", "cluster", "list", "web:", "--force-local")
}

func TestUnknownCommandsAndWrongArgumentsAreErrors(t *testing.T) {
	s := clitest.NewShell(t)
	s.MustFail(t, "Error: unknown command \"frobnicate\" for \"incus cluster\"\nHint: see incus cluster --help\n", "", "cluster", "frobnicate")
	s.MustFail(t, "Error: unknown command \"lits\" for \"incus cluster\"\nHint: did you mean list? See incus cluster --help\n", "", "cluster", "lits")
	s.MustFail(t, "Error: unknown command \"doctor\" for \"incus admin\"\nHint: did you mean incus cluster doctor? See incus admin --help\n", "", "admin", "doctor")
	s.MustFail(t, "Error: Invalid number of arguments\nHint: usage: incus cluster show [<remote>:]<member> [flags]\n", "", "cluster", "show")
	s.MustFail(t, "Error: Invalid format \"xml\": use one of csv, json, table, yaml, compact, markdown\n", "", "cluster", "list", "-f", "xml")
	for _, args := range []string{"--version", "delete web1 --version", "cluster --version"} {
		if got := s.MustRun(t, "", strings.Fields(args)...); got != "7.3\n" {
			t.Errorf("%s: got %q", args, got)
		}
	}
	s.MustFail(t, "Error: This version does not have the flag --explain of Incus; nothing was done\nHint: usage: incus delete [<remote>:]<instance>... [flags]\n",
		"", "delete", "--explain", "web1")
	s.WantRequests(t)
}

func TestHelpListsSubcommands(t *testing.T) {
	s := clitest.NewShell(t)
	for args, want := range map[string]string{
		"config --sub-commands":       "\n  incus config trust list ",
		"help --all --sub-commands":   "\n  incus config trust list ",
		"help -a":                     "\n  warning     ",
		"--all":                       "\n  warning     ",
		"config list --sub-commands ": "", // an unknown command is still an error
	} {
		if ok := s.Run("", strings.Fields(args)...); ok != (want != "") || !strings.Contains(s.Stdout.String(), want) {
			t.Errorf("%s: exit code %d\n%s", args, s.ExitCode, &s.Stdout)
		}
	}
}

func TestCompletionOffersMembersTokensAndKeys(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/metadata/configuration", json.RawMessage(`{"configs": {"server": {
		"cluster": {"keys": [{"cluster.max_voters": {"type": "integer"}}]},
		"core": {"keys": [{"core.https_address": {}}, {"core.*.x": {}}]}},
		"instance": {"limits": {"keys": [{"limits.cpu": {}}, {"limits.kernel.*": {}}]}}}}`))
	s.Reply("GET /1.0/instances", []string{"/1.0/instances/db"})
	for args, want := range map[string]string{
		"cluster show ":            "node1\nnode2\nnode3\n",
		"info --target node3":      "node3\n",
		"cluster revoke-token ":    "goldB\ngoldA\n",
		"config get cl":            "cluster.https_address\n",
		"config set clus":          "cluster.max_voters=\n",
		"config set d":             "db\n",
		"config set db lim":        "limits.cpu=\n",
		"config set local:db a=b ": "limits.cpu=\n",
		"profile set default lim":  "limits.cpu=\n",
		"config set a=b core":      "core.https_address=\n",
		"cluster list --format ":   "csv\njson\ntable\nyaml\ncompact\nmarkdown\n",
	} {
		words := strings.Split(args, " ")
		s.Run("", append([]string{"__complete"}, words...)...)
		if got, _, _ := strings.Cut(s.Stdout.String(), ":"); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}

func TestResourceCommandsHaveHelpAndExamples(t *testing.T) {
	a := cli.New(clitest.NewShell(t).System)
	root := root.NewCommand(a)
	for _, noun := range []string{"storage", "network", "profile", "project", "remote", "config trust"} {
		cmd, _, err := root.Find(strings.Fields(noun))
		if err != nil {
			t.Fatal(err)
		}
		cmds := cmd.Commands()
		for i := 0; i < len(cmds); i++ {
			cmds = append(cmds, cmds[i].Commands()...)
		}
		for _, c := range cmds {
			if c.HasSubCommands() || c.Hidden {
				continue
			}
			if c.Short == "" || !strings.Contains(c.Example, "incus "+strings.TrimPrefix(c.CommandPath(), "incus ")) {
				t.Errorf("%s has no example of itself:\n%s", c.CommandPath(), c.Example)
			}
			if slices.Contains([]string{"create", "edit", "set"}, c.Name()) && c.Long == "" {
				t.Errorf("%s: the help does not say what stdin is for", c.CommandPath())
			}
		}
	}
}
