package web

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"incusd/test/internal/servers"
)

// The steps of TestLoginAndTerminal that use the streams of the container shop/web.

const terminalView = "containers/shop/web/terminal"

func inWeb(s *servers.Server, script string) string {
	return s.Incus("exec", "web", "--project", "shop", "--", "sh", "-c", script)
}

func (b *browser) startSleep(s *servers.Server) {
	b.types("sleep 1234", "")
	awaitSleep(s, true)
}

func awaitSleep(s *servers.Server, isRunning bool) {
	s.T.Helper()
	servers.Await(s.T, fmt.Sprint(isRunning), func() string { return fmt.Sprint(strings.Contains(inWeb(s, "busybox ps"), "sleep 1234")) })
}

// asksBeforeUnload sends the event itself, because WebDriver hides the browser's question.
func (b *browser) asksBeforeUnload() bool {
	return b.eval(`dispatchEvent(new Event("beforeunload", {cancelable: true}))`) == "false"
}

func (b *browser) keepsItsTerminal(s *servers.Server) {
	b.follow("containers/shop/web")
	const holdExec = `((real) => window.fetch = async (url, request) => {
		if (url.includes("/exec")) {
			window.fetch = real;
			await new Promise((resolve) => window.releaseExec = resolve);
		}
		return real(url, request);
	})(fetch)`
	b.eval(holdExec)
	b.follow(terminalView)
	b.sees(".card:has(.xterm-focus) #connection", "Connecting")
	if b.asksBeforeUnload() {
		b.t.Error("the page asks about an unused terminal")
	}
	b.press("echo early$((6*7))" + enter)
	b.eval("releaseExec()")
	b.sees(".xterm-rows", "early42")

	const doubleClickWord = `["mousedown", "mouseup"].map((type) => {
		const row = [...document.querySelectorAll(".xterm-rows > div")].find((row) => row.textContent.startsWith("early42"));
		const {left, top} = row.getBoundingClientRect();
		row.dispatchEvent(new MouseEvent(type, {bubbles: true, detail: 2, clientX: left + 10, clientY: top + 5}));
	})`
	b.eval(doubleClickWord)
	b.press(control + shift + "c" + "echo pasted-" + control + "v")
	b.sees(".xterm-rows", "pasted-early42")
	b.press(enter)

	b.startSleep(s)
	b.follow("containers/shop/web/logs")
	b.sees(".log", "onerror")
	b.click(`.breadcrumbs a[href="/ui/containers"]`)
	b.sees("h1", "Containers")
	if !b.asksBeforeUnload() {
		b.t.Error("the page does not ask before it ends a command")
	}
	b.click("[aria-label=Terminals] a")
	b.sees(".xterm-rows", "(?s)early42.*sleep 1234")
	b.inNewWindow(func() { b.click(`[aria-label="New shell in a window"]`) }, func() {
		b.seesAfterReload("Connected")
		b.click(".screen")
		b.types("busybox ps", "sleep 1234")
	})
	for _, answer := range []string{"dismiss", "accept"} {
		awaitSleep(s, true)
		b.click(`[aria-label="End the session"]`)
		servers.Eventually(b.t, "the question", func() error { return b.Do("POST", "/alert/"+answer, object{}, nil) })
	}
	awaitSleep(s, false)
}

func (b *browser) reconnectsItsTerminal(all []*servers.Server) {
	s := all[0]
	previous := "sleep 1234"
	hasNewShell := func(word string) {
		b.t.Helper()
		b.sees(".xterm-rows", `(?s)`+previous+`.*New session.*#`)
		b.types("echo "+word+"$((6*7))", word+"42")
		previous = word + "42"
	}
	b.click(`[aria-label="Connect again"]`)
	hasNewShell("again")

	const height = `document.querySelector(".xterm").offsetHeight`
	before := b.eval(height)
	b.press("exit" + enter)
	b.sees(".notice:not(:has(.xterm))", "The session has ended")
	b.eval("new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))")
	if after := b.eval(height); after != before || b.asksBeforeUnload() {
		b.t.Errorf("after its end, the terminal holds the page, or its height has changed from %s to %s", before, after)
	}
	b.press(enter)
	hasNewShell("enter")

	s.Incus("restart", "web", "--project", "shop", "--force")
	hasNewShell("restarted")

	s.Stop(syscall.SIGKILL)
	b.sees(".card .notice", "The connection was lost")
	b.press("echo > /root/blind" + enter)
	s.Start()
	hasNewShell("crashed")
	inWeb(s, "test ! -e /root/blind")

	all[1].Restart(all[1].Bin)
	hasNewShell("upgraded")
}

func (b *browser) searchesAndDownloadsTheLog(s *servers.Server) {
	b.follow("containers/shop/web/logs")
	inWeb(s, `printf 'one [Error] \377\ntwo\n' > /dev/console`)
	b.sees(".log", "two")
	b.enter(`[aria-label="Search the log"]`, "[error")
	inWeb(s, `echo 'three [ERROR]' > /dev/console`)
	b.sees(".log", `^one .*\nthree .*\n?$`)
	b.sees(".log mark", `^\[Error,\[ERROR$`)
	b.sees("main", "2 matching lines")
	b.click("[aria-label=Download]")
	servers.Await(b.t, `onerror.*\[Error\] \\xff.*two`, func() string {
		saved, _ := os.ReadFile(filepath.Join(b.Downloads, "web-console.log")) // it may not exist yet
		return fmt.Sprintf("%q", saved)
	})
}
