// Package web uses the daemon's own page in a real browser, against real daemons.
package web

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
	"incusd/test/internal/webdriver"
)

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

type object = webdriver.Object

type browser struct {
	*webdriver.Browser
	t *testing.T
}

func newBrowser(t *testing.T, home string) *browser { return startBrowser(t, webdriver.Chromium, home) }

func startBrowser(t *testing.T, kind webdriver.Kind, home string) *browser {
	servers.Need(t, kind.Program, kind.Driver)
	started, err := webdriver.Start(kind, home)
	if err != nil {
		t.Fatal(err)
	}
	b := &browser{started, t}
	t.Cleanup(func() {
		if t.Failed() {
			text, _ := b.Eval("location.href + '\\n' + document.body.innerText")
			t.Logf("the page: %s", text)
		}
		if kind.Program == webdriver.Chromium.Program {
			b.requireNoErrors()
		}
		b.check(b.Close())
	})
	return b
}

// administrator returns a browser that has opened the link of incus webui.
func administrator(s *servers.Server) *browser {
	url := link(s) // first, so that it still runs when a failed test logs the page
	b := newBrowser(s.T, s.T.TempDir())
	b.open(url)
	b.sees("nav[aria-label=Sections] a, button.menu", `\S`) // the login is complete
	return b
}

// link runs incus webui until the test ends, and returns what it prints.
func link(s *servers.Server) string {
	return servers.Await(s.T, `at: (\S+)\n`, servers.Background(s.T, s.Env(), filepath.Join(s.Bin, "incus"), "webui"))
}

// withCertificate returns a browser that presents the certificate in the returned file to the server.
func withCertificate(s *servers.Server) (b *browser, certificate string) {
	servers.Need(s.T, "openssl", "certutil", "pk12util")
	home := s.T.TempDir()
	s.Incus("remote", "generate-certificate")
	servers.Must(s.T, home, s.Env(), "sh", "-ec", `mkdir -p .pki/nssdb
		openssl pkcs12 -export -in "$INCUS_CONF/client.crt" -inkey "$INCUS_CONF/client.key" -out incus.pfx -passout pass:x
		certutil -N -d sql:.pki/nssdb --empty-password
		pk12util -i incus.pfx -d sql:.pki/nssdb -W x`)
	b = newBrowser(s.T, home)
	b.open("https://" + s.Address)
	return b, s.Dir + ".conf/client.crt"
}

func (b *browser) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) open(url string) { b.check(b.Open(url)) }

// visit loads the view with that URL below /ui/.
func (b *browser) visit(view string) { b.open(b.eval("location.origin") + "/ui/" + view) }

func (b *browser) eval(expression string) string {
	b.t.Helper()
	value, err := b.Eval(expression)
	b.check(err)
	return value
}

// sees waits until the texts of the visible elements, joined by commas, match. It returns the match of the pattern's last group.
func (b *browser) sees(selector, pattern string) string {
	b.t.Helper()
	const texts = `[...document.querySelectorAll(%q)].filter(e => e.checkVisibility()).map(e => e.innerText || e.textContent)`
	return servers.Await(b.t, pattern, func() string { return b.eval(fmt.Sprintf(texts, selector)) })
}

// use acts on an element as a person does, as soon as that is possible.
func (b *browser) use(selector, action string, in object) {
	b.t.Helper()
	servers.Eventually(b.t, action+" of "+selector, func() error {
		var found struct {
			ID string `json:"element-6066-11e4-a52e-4f735466cecf"`
		}
		if err := b.Do("POST", "/element", object{"using": "css selector", "value": selector}, &found); err != nil {
			return err
		}
		err := b.Do("POST", "/element/"+found.ID+"/"+action, in, nil)
		if err != nil { // WebDriver does not scroll to an element that is behind a sticky bar
			b.eval(fmt.Sprintf(`document.querySelector(%q)?.scrollIntoView({block: "center"})`, selector))
		}
		return err
	})
}

func (b *browser) click(selector string) {
	b.t.Helper()
	b.use(selector, "click", object{})
}

// follow clicks the link to a view.
func (b *browser) follow(view string) {
	b.t.Helper()
	b.click(`a[href="/ui/` + view + `"]`)
}

func (b *browser) enter(selector, text string) {
	b.t.Helper()
	b.use(selector, "value", object{"text": control + "a" + release + backspace})
	b.use(selector, "value", object{"text": text}) // Firefox holds Control until the end of a command
}

// choose selects the option of a list that has a value.
func (b *browser) choose(selector, value string) {
	b.t.Helper()
	const position = `1 + [...document.querySelector(%q)?.options ?? []].findIndex((option) => option.value === %q)`
	n := servers.Await(b.t, `^[1-9]\d*$`, func() string { return b.eval(fmt.Sprintf(position, "select"+selector, value)) })
	b.click(fmt.Sprintf("select%s option:nth-child(%s)", selector, n))
}

// fill sets the fields of a form: "NAME" toggles a checkbox, "NAME=TEXT" types a text, and "NAME:VALUE" chooses an option.
func (b *browser) fill(fields ...string) {
	b.t.Helper()
	for _, field := range fields {
		parts := regexp.MustCompile(`(?s)^([\w./]+)([=:]?)(.*)$`).FindStringSubmatch(field)
		switch selector := `[name="` + parts[1] + `"]`; parts[2] {
		case "=":
			b.enter(selector+":not(select)", parts[3])
		case ":":
			b.choose(selector, parts[3])
		default:
			b.click(selector)
		}
	}
}

// Keys of the WebDriver protocol.
const (
	release, backspace, tab, enter = "\ue000", "\ue003", "\ue004", "\ue007"
	shift, control, escape         = "\ue008", "\ue009", "\ue00c"
)

// press types keys into the element that has the focus.
func (b *browser) press(keys string) {
	b.t.Helper()
	var actions, held []object
	for _, key := range strings.Split(keys, "") {
		actions = append(actions, object{"type": "keyDown", "value": key})
		held = append([]object{{"type": "keyUp", "value": key}}, held...)
		if key != shift && key != control {
			actions, held = append(actions, held...), nil
		}
	}
	b.check(b.Do("POST", "/actions", object{"actions": []object{{"type": "key", "id": "keyboard", "actions": actions}}}, nil))
}

// openDialog clicks a button until a dialog is open. WebDriver clicks at a position, and misses without an error if the
// layout changes at that moment.
func (b *browser) openDialog(button string) {
	b.t.Helper()
	servers.Await(b.t, "^true$", func() string {
		b.click(button)
		return b.eval("Boolean(document.querySelector('dialog[open]'))")
	})
}

// begin opens the dialog of an action as soon as that is enabled, and fills its fields.
func (b *browser) begin(action string, fields ...string) {
	b.t.Helper()
	b.openDialog(fmt.Sprintf("button[aria-label=%q][aria-disabled=false]", action))
	b.fill(fields...)
}

// submit confirms a dialog or form, after it has checked that the client accepts the commands in it.
func (b *browser) submit() {
	b.t.Helper()
	commands := b.sees("form .command pre", `(?s)incus .*`)
	script := `incus() { "$0" "$@" --help; }` + "\n" + strings.ReplaceAll(commands, " -- ", " --help -- ")
	empty := b.t.TempDir() // a command that runs by mistake must find no daemon
	env := []string{"INCUS_DIR=" + empty, "INCUS_CONF=" + empty}
	help := servers.Must(b.t, "", env, "sh", "-ec", script, filepath.Join(binaries.Dir, "incus"))
	if strings.Contains(help, "Available Commands") {
		b.t.Errorf("the client does not know a command of: %s", commands)
	}
	b.click("form [type=submit]:enabled")
}

// outcome waits until the latest task has ended, and returns its text. A refusal in the dialog also begins with "Failed".
func (b *browser) outcome(action string) string {
	b.t.Helper()
	const text = `((find) => find("dialog[open]")
		? find("dialog .refusal") && find("#dialog-title") + " Failed " + find("dialog .refusal")
		: find("#tasks li:last-child"))((selector) => document.querySelector(selector)?.innerText)`
	return servers.Await(b.t, `(?s)^`+regexp.QuoteMeta(action)+`\s+((?:Done|Partly done|Skipped|Failed|Cancelled).*)`, func() string { return b.eval(text) })
}

// actAtOnce runs an action that needs no confirmation, such as Start, and requires that it succeeds.
func (b *browser) actAtOnce(action string) {
	b.t.Helper()
	servers.Await(b.t, "^"+regexp.QuoteMeta(action), func() string {
		b.click(fmt.Sprintf("button[aria-label=%q][aria-disabled=false]", action))
		return b.eval(`document.querySelector("#tasks li:last-child")?.innerText`)
	})
	if outcome := b.outcome(action); !strings.HasPrefix(outcome, "Done") {
		b.t.Fatalf("%s: %s", action, outcome)
	}
}

// isRefused submits the dialog, and requires that it stays open with a matching error.
func (b *browser) isRefused(pattern string) {
	b.t.Helper()
	b.submit()
	b.sees("dialog[open] .refusal", pattern)
}

// confirm submits the dialog or form, and requires that its task succeeds.
func (b *browser) confirm(action string) {
	b.t.Helper()
	b.submit()
	if outcome := b.outcome(action); !strings.HasPrefix(outcome, "Done") {
		b.t.Fatalf("%s: %s", action, outcome)
	}
}

// act runs an action whose dialog has a matching text.
func (b *browser) act(action, pattern string, fields ...string) {
	b.t.Helper()
	b.begin(action, fields...)
	b.sees("dialog", pattern)
	b.confirm(action)
}

// endsPartly submits the dialog, requires that its task is partly done with a matching text, and dismisses it.
func (b *browser) endsPartly(action, pattern string) {
	b.t.Helper()
	b.submit()
	if outcome := b.outcome(action); !regexp.MustCompile(`(?s)^Partly done.*` + pattern).MatchString(outcome) {
		b.t.Fatalf("%s: %s", action, outcome)
	}
	b.click("#tasks li:last-child [aria-label^=Dismiss]")
}

// fails submits the dialog or form, requires that its task fails with a matching text, and dismisses it.
func (b *browser) fails(action, pattern string) {
	b.t.Helper()
	b.submit()
	if outcome := b.outcome(action); !regexp.MustCompile(`(?s)^Failed.*` + pattern).MatchString(outcome) {
		b.t.Fatalf("%s: %s", action, outcome)
	}
	b.click("dialog[open] .cancel, body:not(:has(dialog[open])) #tasks li:last-child [aria-label^=Dismiss]")
}

// isDisabled waits until an action is disabled for a matching reason, and requires that its dialog gives the reason.
func (b *browser) isDisabled(action, reason string) {
	b.t.Helper()
	button := fmt.Sprintf("button[aria-label=%q][aria-disabled=true]", action)
	servers.Await(b.t, reason, func() string { return b.eval(fmt.Sprintf("document.querySelector(%q)?.title", button)) })
	b.openDialog(button)
	b.sees("dialog:has([type=submit]:disabled)", reason)
	b.click("dialog .cancel")
}

// requireNoErrors fails if a script has failed, or has tried what the page's policy forbids.
func (b *browser) requireNoErrors() {
	var lines []struct{ Source, Message string }
	b.check(b.Do("POST", "/se/log", object{"type": "browser"}, &lines))
	for _, line := range slices.Compact(lines) {
		isSlowTerminal := strings.Contains(line.Message, "task queue exceeded allotted deadline") // xterm.js, on a busy host
		if line.Source != "network" && !isSlowTerminal {                                          // refusals of the API are shown on the page
			b.t.Errorf("the browser says: %+v", line)
		} else if b.t.Failed() {
			b.t.Log(line.Message)
		}
	}
}
