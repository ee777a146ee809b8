// Package web uses the daemon's own page in a real browser, against real daemons.
package web

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"incusd/test/binaries"
	"incusd/test/servers"
)

func TestMain(m *testing.M) { binaries.Main(m) }

// link runs incus webui until the test ends, and returns what it prints.
func link(s *servers.Server) string {
	return servers.Await(s.T, `at: (\S+)\n`, servers.Background(s.T, s.Env(), filepath.Join(s.Bin, "incus"), "webui"))
}

func (b *browser) issue(name string) {
	b.sees("#tokens form button:enabled", "Issue token")
	b.enter("#tokens input", name)
	b.click("#tokens form button")
}

func TestPageFollowsTheClusterWithoutAReload(t *testing.T) {
	b, all := newBrowser(t, t.TempDir()), servers.New(t, binaries.Dir, 3)
	servers.Form(all[:2])
	all[0].Incus("config", "set", "cluster.offline_threshold=11")
	once := link(all[0])
	b.open(once)
	b.sees("#summary", "2 of 2 members online")
	b.eval("window.loaded = 'once'")

	b.issue("m2")
	b.sees("#refusal", "already has a member")
	b.issue("mistake")
	b.click("#tokens button[name=Revoke]")
	b.sees("#tokens .rows", "No active tokens")
	b.issue("m3")
	token := b.sees("#token", `\S+`)
	if listed := all[1].Incus("cluster", "list-tokens", "-c", "t", "-f", "csv"); listed != token {
		t.Errorf("the page shows %s, and the cluster has %s", token, listed)
	}
	b.screenshot("token")

	all[2].Start()
	all[2].Join(token)
	b.sees("#members g.good", "m3: voter, Online")
	b.sees("#tokens .rows", "No active tokens")

	all[2].Stop(syscall.SIGKILL)
	b.sees("#members g.bad", "m3: .*Offline")
	b.sees("#warnings", "Member m3 has been offline")
	b.screenshot("offline")
	all[1].Stop(syscall.SIGKILL)
	b.sees("#problem", "m1 cannot reach a leader")
	b.screenshot("no-quorum")
	all[0].Stop(syscall.SIGKILL)
	b.sees("#summary", "Not connected")

	if b.eval("window.loaded") != "once" {
		t.Error("the page was loaded again")
	}
	if other := b.eval("performance.getEntriesByType('resource').map(r => r.name).filter(n => !n.startsWith(location.origin))"); other != "" {
		t.Errorf("the page has asked for %s", other)
	}
	b.requireNoErrors()
	b.must("DELETE", "/cookie", nil, nil)
	b.open(once)
	b.sees("body", "A link works once")
}

// confirm presses the button with that accessible name, and confirms its dialog once that has a matching text.
func (b *browser) confirm(button, pattern string) {
	b.t.Helper()
	b.click(`button[aria-label="` + button + `"]`)
	b.sees("dialog", pattern)
	b.click("dialog .main")
}

// The screenshot "overview" of this test is docs/how-to/web.png.
func TestContainersAreShownByMemberAndControlled(t *testing.T) {
	servers.NeedContainers(t)
	b, all := newBrowser(t, t.TempDir()), servers.New(t, binaries.Dir, 3)
	servers.Form(all[:1])
	first := all[0]
	first.Incus("storage", "create", "local", "dir")
	first.Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	all[1].Start()
	all[1].Join(first.Incus("cluster", "add", "-q", "m2"))
	all[2].Start()
	all[2].Join(first.Incus("cluster", "add", "-q", "m3", "--witness"))
	for name, member := range map[string]string{"db": "m1", "web1": "m2", "web2": "m2"} {
		first.Launch("tiny", name, "--storage", "local", "--target", member, "-c", "boot.host_shutdown_timeout=1")
	}
	first.Incus("config", "set", "db", "replication.interval=1h")
	const m1, m2 = "article[aria-label=m1]", "article[aria-label=m2]"
	b.open(link(first))
	b.sees("#members", "witness, voter")
	b.sees("#containers h3", "^m1,m2$")
	b.sees(m2, `(?s)web1.*Running.*web2.*Running.*db on m1\s+● current\s+● manual`)
	b.screenshot("overview")

	b.click(`button[aria-label="Stop db"]`)
	b.click("dialog button[type=button]")
	b.click(`button[aria-label="Stop web1"]`)
	b.click("dialog input[name=force]")
	b.click("dialog .main")
	b.sees(m2, `web1\s+● Stopped`)
	if got := first.Incus("list", "db", "-c", "s", "-f", "csv"); got != "RUNNING" {
		t.Errorf("db is %s after a cancelled stop", got)
	}
	b.confirm("Start web1", "Start web1")
	b.sees(m2, `web1\s+● Running`)

	for _, outcome := range []string{`Snapshot db\s+Done`, `(?s)Snapshot db.*already`} {
		b.click(`button[aria-label="Snapshot db"]`)
		b.enter("dialog input", "before")
		b.click("dialog .main")
		b.sees("#activity", outcome)
	}
	b.screenshot("activity")
	b.click("#activity li:last-child button")
	b.confirm("Move web2", `Target\s+m1\s+Cancel`)
	b.sees(m1, `web2\s+● Running`)
	b.click(`button[aria-label="Evacuate m2"]`)
	b.sees("dialog", `web1\s+migrate\s+m1`)
	b.screenshot("evacuate")
	b.click("dialog .main")
	b.sees(m2, `(?s)Evacuated.*No containers`)
	b.confirm("Restore m2", "Restore m2")
	b.sees(m2, `(?s)Online.*web1\s+● Running`)
	b.requireNoErrors()
}

func TestContainersAreListedAndTheirTextsStayTexts(t *testing.T) {
	servers.NeedContainers(t)
	b, s := newBrowser(t, t.TempDir()), servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	s.Incus("storage", "create", "local", "dir")
	b.open(link(s))
	b.sees("#members", "This server is not clustered")
	for _, name := range []string{"web10", "web2", "db"} {
		s.Incus("create", "--empty", name, "-s", "local", "--description", "<img src=x onerror=alert(1)>")
	}
	b.sees("#containers", `(?s)db.*Stopped.*<img src=x onerror=alert\(1\)>.*web2.*web10`)
	b.screenshot("containers")
	b.enter("#containers input", "WEB1")
	b.sees("#containers td:first-child", "^web10$")
	b.requireNoErrors()
}

func TestCertificateOfTheBrowserDecidesWhatItSees(t *testing.T) {
	servers.Need(t, "openssl", "certutil", "pk12util")
	home, all := t.TempDir(), servers.New(t, binaries.Dir, 1)
	s := all[0]
	servers.Form(all)
	s.Incus("remote", "generate-certificate")
	servers.Must(t, home, s.Env(), "sh", "-ec", `mkdir -p .pki/nssdb
		openssl pkcs12 -export -in "$INCUS_CONF/client.crt" -inkey "$INCUS_CONF/client.key" -out incus.pfx -passout pass:x
		certutil -N -d sql:.pki/nssdb --empty-password
		pk12util -i incus.pfx -d sql:.pki/nssdb -W x`)
	b := newBrowser(t, home)
	b.open("https://" + s.Address)
	b.sees("h2", "^This browser is not trusted$")
	b.screenshot("stranger")

	trust := []string{"config", "trust", "add-certificate", s.Dir + ".conf/client.crt", "--name", "browser"}
	s.Incus(append(trust, "--restricted", "--projects", "default")...)
	b.sees("h2", "^Members,Containers$")
	b.sees("#containers", "There are no containers")
	evacuation := `fetch("/1.0/cluster/members/m1/state", {method: "POST", body: '{"action": "evacuate"}'}).then((r) => r.status)`
	if got := b.eval(`document.querySelectorAll("#containers button").length`) + " " + b.eval(evacuation); got != "0 403" {
		t.Errorf("buttons and evacuation of a restricted client: %s", got)
	}
	s.Incus("config", "trust", "remove", servers.Await(t, `browser,(\w+)`, func() string { return s.Incus("config", "trust", "list", "-c", "nf", "-f", "csv") }))
	b.sees("h2", "^This browser is not trusted$")

	s.Incus(trust...)
	b.issue("m2")
	servers.Await(t, `browser@\S+  issue-token cluster/members/m2`, func() string { return s.Incus("cluster", "log") })
	b.requireNoErrors()
}

// The interfaces that were made for Incus have addresses of their own, and listen to events.
func TestInterfaceInAFolderReachesTheAPI(t *testing.T) {
	folder := t.TempDir()
	page := `<body><script>
		const events = new WebSocket("ws://" + location.host + "/1.0/events?type=lifecycle");
		events.onopen = () => fetch("/1.0/profiles", {method: "POST", body: '{"name": "p"}'});
		events.onmessage = (e) => { document.body.textContent = JSON.parse(e.data).metadata.action };
	</script>`
	if err := os.WriteFile(filepath.Join(folder, "index.html"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("INCUS_UI", folder)
	b, s := newBrowser(t, t.TempDir()), servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	b.open(link(s))
	b.sees("body", "^profile-created$")
}

func TestPictureHasRoomForLargeClusters(t *testing.T) {
	b, s := newBrowser(t, t.TempDir()), servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	b.open(link(s))
	b.sees("#members", "This server is not clustered")
	b.eval("window.fetch = () => new Promise(() => {})") // the page stands still
	for _, size := range []string{"15", "16", "300"} {
		hidden := b.eval(`import("/ui/members.js").then(({showMembers}) => {
			const roles = (i) => [["database-leader", "database"], ["database"], ["database"]][i] ?? [];
			showMembers(Array.from({length: ` + size + `}, (_, i) =>
				({server_name: "server" + i, url: "", message: "", roles: roles(i), status: i % 40 == 7 ? "Offline" : "Online"})));
			const dots = [...document.querySelectorAll("circle")].map((c) => c.getBoundingClientRect());
			const apart = (a, b) => Math.hypot(a.x + a.width / 2 - b.x - b.width / 2, a.y + a.width / 2 - b.y - b.width / 2);
			return dots.filter((a) => dots.some((b) => a !== b && apart(a, b) < (a.width + b.width) / 2)).length + " of " + dots.length;
		})`)
		if b.screenshot(size + "-members"); hidden != "0 of "+size {
			t.Errorf("%s members overlap", hidden)
		}
	}
}
