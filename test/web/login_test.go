package web

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"incusd/api"
	"incusd/internal/trust"
	"incusd/test/internal/servers"
	"incusd/test/internal/webdriver"
)

func TestLoginAndTerminal(t *testing.T) { logInAndUseTheTerminal(t, webdriver.Chromium) }

//test:long
func TestLoginAndTerminalInFirefox(t *testing.T) { logInAndUseTheTerminal(t, webdriver.Firefox) }

// Each step continues with the browser and the cluster that the previous one has left.
func logInAndUseTheTerminal(t *testing.T, kind webdriver.Kind) {
	servers.Need(t, kind.Program, kind.Driver)
	all := newCluster(t, 2, 2)
	s := all[0]
	s.Incus("project", "create", "shop", "-c", "features.images=false", "-c", "features.profiles=false")
	s.Incus("launch", "tiny", "web", "--project", "shop", "--target", "m2") // its streams are forwarded
	s.Incus("create", "--empty", "foreign")
	b := startBrowser(t, kind, t.TempDir())

	b.logsInWithAPastedToken(s)
	b.staysLoggedInWithAWrongClock()
	link := b.addsAndRevokesUsers(s)
	b.logsOutInAllTabs(s, "desk")
	b.logsInAsATenantWithALink(link)
	b.keepsItsTerminal(s)
	b.reconnectsItsTerminal(all)
	b.searchesAndDownloadsTheLog(s)
	b.logsOutInAllTabs(s, "jane")
	b.losesItsTerminalByARevocation(s)
	b.noticesASilentServer(all)
}

// Firefox gives the scripts of a test their own instances of the page's modules.
const credentialModule = `import("/ui/core/credential.js").then((m) => m.loadCredential().then(() => m))`

func (b *browser) submitToken(text string) {
	b.t.Helper()
	b.sees("h1", "^Log in$")
	b.eval(fmt.Sprintf(`(document.querySelector("[name=token]").select(), document.execCommand("insertText", false, %q))`, text))
	b.click(".login [type=submit][aria-disabled=false]")
}

func (b *browser) logsInWithAPastedToken(s *servers.Server) {
	b.open("https://" + s.Address + "/ui/containers")
	b.click(".login summary")
	b.sees(".login", `(?s)incus config trust add.*ssh -t -L 8080:127.0.0.1:8080 127\.`)
	revoked := s.Incus("config", "trust", "add", "-q", "gone")
	s.Incus("config", "trust", "revoke-token", "gone")
	b.submitToken(revoked[:100])
	b.sees("[role=alert]", "not a complete trust token")
	b.submitToken(revoked)
	b.sees("[role=alert]", "(?s)has been revoked.*ask for a new token")
	b.submitToken(s.Incus("cluster", "add", "-q", "m9"))
	b.sees("[role=alert]", "not a complete trust token")

	const loseResponse = `((real) => window.fetch = async (url, request) => {
		const response = await real(url, request);
		if (request.method !== "POST") return response;
		window.fetch = real;
		throw new TypeError("lost");
	})(fetch)`
	b.eval(loseResponse)
	b.submitToken(s.Incus("config", "trust", "add", "desk")) // with its heading
	b.sees("#account", `desk\s+Administrator`)
	b.sees("main", "foreign")

	const export = credentialModule + `.then((m) => crypto.subtle.exportKey("pkcs8", m.credential.key)).catch((e) => e.name)`
	if got := b.eval(export); got != "InvalidAccessError" {
		b.t.Errorf("the export of the key gives %s", got)
	}
	var cookies []object
	b.check(b.Do("GET", "/cookie", nil, &cookies))
	if len(cookies) > 0 {
		b.t.Errorf("the browser has cookies: %v", cookies)
	}
	var entry api.Certificate
	b.check(s.Get("/1.0/certificates/"+fingerprintOf(s, "desk"), &entry))
	cert, err := trust.ParseCertificate(entry.Certificate)
	b.check(err)
	b.check(cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature))
	servers.Await(b.t, entry.Fingerprint[:12]+`\S*\s+redeem-token certificates desk`, func() string { return s.Incus("cluster", "log") })
}

// fingerprintOf returns "" unless a client of that name is trusted.
func fingerprintOf(s *servers.Server, name string) string {
	return s.Incus("config", "trust", "list", "name="+name, "-c", "f", "-f", "csv")
}

func (b *browser) staysLoggedInWithAWrongClock() {
	b.visit("clients")
	b.sees("#account", "desk")
	const request = credentialModule + `.then(() => import("/ui/core/api.js")).then(async ({call}) => {
		const now = Date.now;
		Date.now = () => now() + %d * 3600_000;
		return (await call(%s)).value?.auth ?? "accepted";
	})`
	if got := b.eval(fmt.Sprintf(request, 30, `"GET", "/1.0"`)); got != "trusted" {
		b.t.Errorf("with a fast clock, the browser is %s", got)
	}
	b.eval(fmt.Sprintf(request, -60, `"PATCH", "/1.0/projects/shop", {description: "late"}`)) // a refusal throws
}

// addsAndRevokesUsers returns the login link of the tenant jane.
func (b *browser) addsAndRevokesUsers(s *servers.Server) (link string) {
	b.act("Add a user", "root on every member", "name=Zoë", "access:all")
	s.Incus("remote", "add", "prod", b.sees("[aria-label=Token]", `\S+`))
	b.sees(`table[aria-label="Trusted clients"]`, `(?s)desk \(you\).*Zoë\s+Administrator`)
	b.act("Revoke the access of Zoë", "ends its terminals")
	if _, err := s.Try(b.t.Context(), "list", "prod:"); err == nil {
		b.t.Error("a revoked client still has access")
	}
	b.act("Add a user", "--projects=default", "name=mistake", "project_default")
	b.act("Revoke the token of mistake", "revoke-token mistake")
	b.sees("main", "There are no unused tokens")

	b.act("Add a user", "--restricted --projects=shop", "name=jane", "project_shop")
	want(s, b.sees("[aria-label=Token]", `\S+`), "config trust list-tokens -c t -f csv")
	b.click(`[aria-label="Copy the link"]`)
	b.sees("[role=status]", "Copied")
	link = b.sees("[aria-label=Link]", `\S+`)
	b.open(link)
	b.sees(".notice", "already logged in")
	b.click("[aria-label=Dismiss]")
	return link
}

// inNewWindow calls use in the window that open has opened, and then closes that window.
func (b *browser) inNewWindow(open, use func()) {
	var first string
	b.check(b.Do("GET", "/window", nil, &first))
	open()
	second := servers.Await(b.t, `\S+`, func() string {
		var all []string
		b.check(b.Do("GET", "/window/handles", nil, &all))
		return strings.Replace(strings.Join(all, " "), first, "", 1)
	})
	b.check(b.Do("POST", "/window", object{"handle": second}, nil))
	use()
	b.check(b.Do("DELETE", "/window", nil, nil))
	b.check(b.Do("POST", "/window", object{"handle": first}, nil))
}

// seesAfterReload waits for a page that reloads itself, and so interrupts scripts. markPage must have been called before.
func (b *browser) seesAfterReload(pattern string) {
	b.t.Helper()
	servers.Await(b.t, pattern, func() string {
		text, _ := b.Eval("window.isMarked || document.body.innerText")
		return text
	})
}

func (b *browser) markPage() { b.eval("window.isMarked = true") }

func (b *browser) logOut(name, pattern string) {
	b.t.Helper()
	b.markPage()
	b.begin("Log out " + name)
	b.submit()
	b.seesAfterReload(pattern)
}

func (b *browser) logsOutInAllTabs(s *servers.Server, name string) {
	b.markPage()
	b.inNewWindow(func() { b.check(b.Do("POST", "/window/new", object{}, nil)) }, func() {
		b.open("https://" + s.Address + "/ui/clients")
		b.logOut(name, "Log in")
	})
	b.seesAfterReload("Log in")
	servers.Await(b.t, "^$", func() string { return fingerprintOf(s, name) })
}

func (b *browser) logsInAsATenantWithALink(link string) {
	b.open(link)
	b.sees(".login [type=submit]", "Log in as jane")
	if url := b.eval("location.href"); strings.Contains(url, "#") {
		b.t.Errorf("the address bar has %s", url)
	}
	b.click(".login [type=submit]")
	b.sees("#account", `jane\s+Project shop`)
	b.follow("clients")
	b.isDisabled("Add a user", "Only administrators")
	b.follow("containers")
	if text := b.sees("main", "(?s).*shop/web.*"); strings.Contains(text, "foreign") || strings.Contains(text, "already logged in") {
		b.t.Errorf("the tenant sees: %s", text)
	}
}

func (b *browser) losesItsTerminalByARevocation(s *servers.Server) {
	b.submitToken(s.Incus("config", "trust", "add", "-q", "stolen"))
	b.sees("#account", "stolen")
	b.visit(terminalView)
	b.startSleep(s)
	s.Incus("config", "trust", "remove", fingerprintOf(s, "stolen"))
	b.sees(".login", "no longer trusts this browser")
	awaitSleep(s, false)

	b.markPage()
	b.submitToken(s.Incus("config", "trust", "add", "-q", "next"))
	b.seesAfterReload(`next\s+Administrator`)
}

func (b *browser) noticesASilentServer(all []*servers.Server) {
	b.follow("containers")
	b.sees("main .badge.good", "Running")
	b.sees("#summary", "2 of 2")
	all[0].Signal(syscall.SIGSTOP)
	defer all[0].Signal(syscall.SIGCONT)
	// The seconds are counted by the page's own timers, which a loaded machine delays as it delays the heartbeat.
	const secondsUntilStale = `(async () => {
		let seconds = 0;
		for (; seconds < 15 && !document.querySelector("#problem.outdates"); seconds++) await new Promise((r) => setTimeout(r, 1000));
		return seconds;
	})()`
	if seconds, err := strconv.Atoi(b.eval(secondsUntilStale)); err != nil || seconds > 10 {
		b.t.Errorf("the data look current for %d seconds: %v", seconds, err)
	}
	b.sees("#problem", "(?s)not responding.*The data below are from")
	b.sees(`#problem a[href="https://`+all[1].Address+`/ui/containers"]`, "m2")
	const colors = `new Set(["main .badge.good", "#top small"].map((s) => getComputedStyle(document.querySelector(s)).color)).size`
	if b.eval(colors) != "1" {
		b.t.Error("a stale status is not grey")
	}
	all[0].Signal(syscall.SIGCONT)
	b.sees("#app:not(:has(.outdates)) #summary", "2 of 2")

	b.eval(`window.fetch = () => Promise.reject(new TypeError("offline"))`)
	b.logOut("next", "has not confirmed the logout.*trust remove "+fingerprintOf(all[0], "next"))
}
