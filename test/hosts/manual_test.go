package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/internal/testenv/poll"
	"incusd/test/internal/servers"
)

// A manual runs the transcripts of one page on a terminal, as its reader would, and compares their output with the page.
// test/DESIGN.md describes what a page may contain. The runner substitutes:
//
//   - for apt install of the package, the daemon that each host has already started; test/install covers the package;
//   - for systemctl stop and start, SIGTERM and a new daemon process;
//   - for images:debian/13, a local BusyBox image; test/vm covers Debian containers from an image server;
//   - for curl, BusyBox's wget;
//   - for /var/lib/incus, the host's state directory;
//   - for a token, the one that was printed last, and for another identifier that the page has shown, its real value.
type manual struct {
	*failoverLab
	page string
	// before has what happens outside the transcripts, such as a power cut. A key is the heading of a section, or the
	// beginning of a command. Its function runs once, before the first such command.
	before map[string]func()
	// after, if set, continues the test after the last command, while the containers still exist.
	after func()
	// replace has further substitutions in commands, by the text of the page.
	replace map[string]string
	// varies has further patterns of values that differ between runs. They must have no capturing group.
	varies []string

	byName     map[string]*host
	work       string // the working directory, which all hosts share so that the page need not copy files
	tools      string
	containers bool
	token      string
}

// busyBoxCurl stands in for curl, which the host may lack. It understands only "curl -s URL".
const busyBoxCurl = `exec timeout 10 busybox wget -qO- "$2"`

// newManual returns a runner for a page, whose path is relative to the project. Its servers are empty, and start on first use.
func newManual(t *testing.T, page string) *manual {
	t.Parallel()
	servers.Need(t, "busybox", "dnsmasq", "nft")
	l := newLab(t)
	l.env, l.hostNames = []string{sharedCPUs}, true
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	t.Cleanup(func() { servers.UnmountPools(l.dir + "/*") })
	m := &manual{
		failoverLab: &failoverLab{lab: l}, page: page, before: map[string]func(){}, replace: map[string]string{},
		byName: map[string]*host{}, work: t.TempDir(), tools: t.TempDir(),
	}
	m.tool("curl", busyBoxCurl)
	return m
}

// tool installs a shell script as a program on all hosts.
func (m *manual) tool(name, script string) {
	m.must(os.WriteFile(filepath.Join(m.tools, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
}

// on returns the host of a prompt: serverN at 192.0.2.10N, or client, which has no daemon.
func (m *manual) on(name string) *host {
	m.t.Helper()
	if m.byName[name] == nil {
		if number, isServer := strings.CutPrefix(name, "server"); isServer {
			m.byName[name] = m.host(name, "192.0.2.10"+number)
		} else {
			m.byName[name] = m.outside()
		}
		m.byName[name].path = m.tools
	}
	return m.byName[name]
}

// cluster forms a cluster of the first size servers, with the dir pool local in the default profile.
func (m *manual) cluster(size int) *manual {
	m.t.Helper()
	first := m.on("server1")
	first.sh(`incus config set core.https_address=192.0.2.101:8443; incus cluster enable server1
		incus storage create local dir; incus profile device add default root disk path=/ pool=local`, "")
	for n := 2; n <= size; n++ {
		h := m.on(fmt.Sprintf("server%d", n))
		h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %s}", h.address, first.token(h.name)), "admin", "init", "--preseed")
	}
	if size >= 3 {
		first.awaitVoters()
	}
	return m
}

// bridge adds the bridge incusbr0 to the default profile.
func (m *manual) bridge() *manual {
	m.t.Helper()
	m.on("server1").sh("incus network create incusbr0; incus network attach-profile incusbr0 default eth0", "")
	return m
}

// image gives server1 the image that stands in for images:debian/13. A page that has containers needs it.
func (m *manual) image() *manual {
	m.t.Helper()
	servers.NeedContainers(m.t)
	m.containers = true
	m.on("server1").incus("image", "import", servers.TinyImage(m.t), "--alias", "debian/13")
	return m
}

func (m *manual) text() string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", m.page))
	m.must(err)
	return string(text)
}

func (m *manual) steps() []step {
	m.t.Helper()
	steps := parseTranscripts(m.t, m.text())
	if len(steps) == 0 {
		m.t.Fatalf("%s has no transcript", m.page)
	}
	return steps
}

// run executes the page from top to bottom. With -v, it logs each command with its real output.
func (m *manual) run() {
	m.t.Helper()
	if m.containers {
		defer m.deleteContainers()
	}
	for _, s := range m.steps() {
		for key, event := range m.before {
			if key == s.heading || strings.HasPrefix(s.command, key) {
				delete(m.before, key)
				event()
			}
		}
		m.follow(s)
	}
	for key := range m.before {
		m.t.Errorf("%s has no section or command %q", m.page, key)
	}
	if m.after != nil {
		m.after()
	}
}

func (m *manual) follow(s step) {
	m.t.Helper()
	if s.file != "" {
		m.must(os.WriteFile(filepath.Join(m.work, s.file), []byte(m.substitute(s.content)), 0o644))
		return
	}
	h := m.on(cmp.Or(s.host, "server1"))
	switch command := strings.TrimPrefix(withoutComment(s.command), "sudo "); {
	case strings.HasPrefix(command, "apt install ") && strings.HasSuffix(command, " ./incusd_*.deb"):
	case command == "systemctl stop incus.socket incus.service":
		h.stop()
	case command == "systemctl start incus":
		h.spawnAndAwaitSocket()
	default:
		m.check(h, s)
	}
}

// spawnAndAwaitSocket starts the daemon, and waits as systemd does: until it responds, with or without a quorum.
func (h *host) spawnAndAwaitSocket() {
	h.t.Helper()
	h.spawn()
	h.must(h.daemon.AwaitAnswer(waitTimeout))
}

func withoutComment(command string) string {
	code, _, _ := strings.Cut(command, " # ")
	return strings.TrimSpace(code)
}

// observes matches the commands that change nothing. They are repeated until their output matches, as a reader would wait.
var observes = regexp.MustCompile(`^curl | FROM pg_stat_|` +
	`^incus (\S+ ){0,3}(list|list-tokens|show|info|get|status|doctor|mesh|explain|log)( |$)`)

// check runs a command. A wrong output fails the test but lets it continue, so that one run shows all that a page lacks.
func (m *manual) check(h *host, s step) {
	m.t.Helper()
	timeout := waitTimeout
	switch {
	case !observes.MatchString(s.command):
		timeout = 0
	case m.t.Failed():
		timeout /= 20
	}
	err := poll.Every(250*time.Millisecond, timeout, func() error {
		output, err := m.execute(h, s)
		realValues, matches := compare(s.output, output, m.varies...)
		if s.fails() != (err != nil) || !matches && len(s.output) > 0 {
			return fmt.Errorf("%s\n(exit: %v)", output, err)
		}
		maps.Copy(m.replace, realValues)
		m.t.Logf("%s# %s\n%s", h.name, s.command, output)
		return nil
	})
	if err != nil {
		m.t.Errorf("%s# %s\n%v %s shows:\n%s", h.name, s.command, err, m.page, strings.Join(s.output, "\n"))
	}
}

var anyToken = regexp.MustCompile(tokenPattern)

func (m *manual) substitute(text string) string {
	pairs := []string{"images:debian/13", "debian/13"}
	// The longest first, because one address may be the beginning of another.
	for _, shown := range slices.SortedFunc(maps.Keys(m.replace), func(a, b string) int { return len(b) - len(a) }) {
		pairs = append(pairs, shown, m.replace[shown])
	}
	return anyToken.ReplaceAllLiteralString(strings.NewReplacer(pairs...).Replace(text), m.token)
}

// execute runs a command in a shell on a terminal, types the page's answers to its questions, and returns the screen.
func (m *manual) execute(h *host, s step) (screen string, err error) {
	m.t.Helper()
	command := strings.ReplaceAll(m.substitute(strings.TrimPrefix(s.command, "sudo ")), "/var/lib/incus", h.state)
	term := h.onTerminalWithin(rolloutTimeout, "sh", "-ec", "cd "+m.work+"\n"+command)
	defer term.master.Close()
	for {
		asked, ended := term.nextQuestion(question)
		if ended {
			break
		}
		answer, ok := s.answerTo(m.asOnPage(asked))
		if !ok {
			m.t.Fatalf("%s# %s\n%s\n%s does not answer this question", h.name, s.command, term.visible(), m.page)
		}
		term.answer("", m.substitute(answer))
	}
	err = term.end()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		m.must(err)
	}
	screen = m.asOnPage(term.visible())
	if token := anyToken.FindString(screen); token != "" {
		m.token = token
	}
	return screen, err
}

// asOnPage replaces the directories of the test in a program's output.
func (m *manual) asOnPage(output string) string {
	for _, h := range m.byName {
		output = strings.ReplaceAll(output, h.state, "/var/lib/incus")
	}
	for shown, actual := range m.replace {
		if filepath.IsAbs(actual) {
			output = strings.ReplaceAll(output, actual, shown)
		}
	}
	return strings.ReplaceAll(output, m.work, "/root")
}

// deleteContainers brings all servers back, and deletes the containers, which would outlive their daemons.
func (m *manual) deleteContainers() {
	var all []*host
	for name, h := range m.byName {
		if name != "client" {
			m.reconnect(h)
			all = append(all, h)
		}
	}
	startAll(all...)
	for _, h := range all {
		h.await(`incus list --all-projects -f csv -c en | while IFS=, read -r project name; do
			incus delete --force --project "$project" "$name"; done; echo deleted`, "deleted$")
	}
	for _, h := range all {
		m.awaitGuardExit(h)
	}
}
