package hosts

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// A mistake is a command that fails with a hint, whose own command solves the problem.
type mistake struct {
	// prepare is a script that leads to the problem. command fails with a message that matches says.
	prepare, command, says string
	// verb selects one of the hint's commands, and fills has pairs of its placeholders and their values.
	verb  string
	fills []string
	// then is a script that must succeed after the hint's command. The default is the command that has failed.
	then string
}

// hintCommand returns the command of a hint that begins with verb. It ends at punctuation.
func hintCommand(t *testing.T, output, verb string) string {
	t.Helper()
	_, hint, _ := strings.Cut(output, "\nHint: ")
	found := regexp.MustCompile(`(?m)(incus ` + regexp.QuoteMeta(verb) + `.*?)([;,.] |$)`).FindStringSubmatch(hint)
	if found == nil {
		t.Fatalf("the hint has no command incus %s:\n%s", verb, output)
	}
	return found[1]
}

// follow makes a mistake on h, and runs the command of its hint on the host at.
func (h *host) follow(m mistake, at *host) (printed string) {
	h.t.Helper()
	if m.prepare != "" {
		h.sh(m.prepare, "")
	}
	output, err := h.try(m.command)
	if args := strings.Fields(m.command); args[1] == "exec" { // it prints hints only on a terminal
		screen := h.terminal(args[1:]...)
		err, output = screen.end(), screen.text()
	}
	if err == nil || !regexp.MustCompile(m.says).MatchString(output) {
		h.t.Fatalf("%s: %v\n%s\nwant a failure with %s", m.command, err, output, m.says)
	}
	return at.sh(strings.NewReplacer(m.fills...).Replace(hintCommand(h.t, output, m.verb)), "")
}

func (h *host) solve(mistakes ...mistake) {
	h.t.Helper()
	for _, m := range mistakes {
		h.follow(m, h)
		if m.then == "" {
			m.then = m.command
		}
		h.sh(m.then, "")
	}
}

// The hints of the most common errors are followed letter by letter. None may cost the marker file of the container web.
func TestHintsSolveCommonErrors(t *testing.T) {
	l := newLab(t)
	servers.Need(t, "dnsmasq", "lxc-start", "nft")
	l.must(os.Chmod(l.dir, 0o711))
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	one.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	t.Cleanup(func() { _, _ = one.try("incus delete --force $(incus list -f csv -c n)") })

	one.solve(
		mistake{
			prepare: "incus storage create local dir", command: "incus launch tiny web", says: "No root device",
			verb: "profile device add", fills: []string{"POOL", "local"},
		},
		mistake{
			prepare: "incus exec web -- sh -c 'echo kept > /marker; sync'; incus stop -f web",
			command: "incus exec web -- true", says: "not running", verb: "start",
		},
		mistake{prepare: "incus pause web", command: "incus exec web -- true", says: "frozen", verb: "resume"},
		mistake{
			prepare: "incus launch tiny old", command: "incus rename old a", says: "running", verb: "rename",
			then: "incus exec a -- true",
		},
		mistake{command: "incus rename a b", says: "running", verb: "stop"},
		mistake{command: "incus create tiny b", says: "already exists", verb: "rename", fills: []string{"NEW-NAME", "c"}},
		mistake{prepare: "incus config set c security.protection.delete=true", command: "incus delete c", says: "protection", verb: "config set"},
		mistake{
			command: "incus config device set b root user.note=1", says: "profile",
			verb: "config device override", fills: []string{"INSTANCE", "b", "KEY=VALUE", "user.note=1"},
		},
		mistake{
			prepare: "incus profile create extra; incus profile add web extra", command: "incus profile delete extra", says: "in use",
			verb: "profile remove", fills: []string{"INSTANCE", "web", "PROFILE", "extra"},
		},
		mistake{
			prepare: "incus network create br0 ipv6.address=none; incus network attach br0 b eth0", command: "incus network delete br0",
			says: "in use", verb: "network detach", fills: []string{"INSTANCE", "b"},
		},
		mistake{
			prepare: "incus storage volume create local v; incus storage volume attach local v b /v", command: "incus storage volume delete local v",
			says: "in use", verb: "storage volume detach", fills: []string{"INSTANCE", "b"},
		},
		mistake{
			prepare: "incus storage create old dir; incus create tiny d --storage old", command: "incus storage delete old",
			says: "in use", verb: "move", fills: []string{"INSTANCE", "d", "POOL", "local"},
		},
		mistake{
			command: "incus cluster enable server1", says: "core.https_address|network",
			verb: "config set", fills: []string{"ADDRESS", one.address}, then: "incus config get core.https_address | grep 192",
		},
		mistake{command: "incus cluster add server2", says: "cluster", verb: "cluster enable", fills: []string{"NAME", "server1"}},
	)

	tokenIn := regexp.MustCompile(`eyJ\S+`).FindString
	revoked := one.token("server2")
	one.incus("cluster", "revoke-token", "server2")
	issued := two.follow(mistake{command: joinScript(revoked, two.address, ""), says: "revoked", verb: "cluster add", fills: []string{"NAME", "server2"}}, one)
	two.sh(joinScript(tokenIn(issued), two.address, ""), "")

	const confirm = "echo yes | incus"
	one.solve(
		mistake{command: "incus replica sync b", says: "not replicated", verb: "config set", then: "incus replica sync b; incus config unset b replication.interval"},
		mistake{command: "incus move web --target server2", says: "must be stopped", verb: "stop", then: "incus move web --target server2; incus start web"},
		mistake{
			prepare: "incus storage volume create local far --target server2", command: "incus storage volume attach local far b /far", says: "not found",
			verb: "storage volume move", fills: []string{"POOL/VOLUME", "local/far", "FROM", "server2", "TO", "server1"},
		},
		mistake{
			prepare: "incus cluster group create g; incus cluster group add server2 g", command: "incus cluster group delete g", says: "Only empty",
			verb: "cluster group remove", fills: []string{"MEMBER", "server2"},
		},
		mistake{
			prepare: "incus cluster evacuate server1 --force --action stop", command: "incus create tiny e --target server1", says: "evacuated",
			verb: "cluster restore", fills: []string{"incus", confirm},
		},
		mistake{
			command: "incus cluster remove server2", says: "still has the following instances",
			verb: "cluster remove", fills: []string{"incus", confirm, "NAME", "server2"}, then: "test $(incus cluster list -f csv -c n) = server1",
		},
		mistake{
			command: "incus cluster remove server1", says: "only member",
			verb: "admin cluster disable", fills: []string{"incus", confirm}, then: "! incus cluster list",
		},
	)
	one.sh("incus exec web -- cat /marker", "^kept$")
}
