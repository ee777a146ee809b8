package instance_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

// withConsole returns a shell on a terminal. The console of its instance c1 echoes input until the client detaches.
func withConsole(t *testing.T) (s *clitest.Shell, switched *[]string) {
	t.Helper()
	s = clitest.NewShell(t)
	switched = onTerminal(s)
	s.ServeConsole("c1", func(c *clienttest.Command) {
		fmt.Fprint(c.Stdout, "login: ")
		typed := make(chan string)
		go func() { b, _ := io.ReadAll(c.Stdin); typed <- string(b) }()
		<-c.Killed
		fmt.Fprintf(c.Stdout, "%q", <-typed)
	})
	s.Handle("GET /1.0/instances/c1/console", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "boot line 1\nboot line 2\n") })
	return s, switched
}

const howToDetach = "To detach from the console, press: <ctrl>+a q\r\n"

func TestConsoleDetachesOnCtrlAQ(t *testing.T) {
	s, switched := withConsole(t)
	got := s.MustRun(t, "root\x01\x01q\x01x\x01qmore", "console", "c1", "--force")
	if !strings.HasPrefix(got, howToDetach+"login: ") {
		t.Errorf("got %q", got)
	}
	if diff := cmp.Diff(`{"width":100,"height":30,"type":"console","force":true}`, s.Body(t, "POST /1.0/instances/c1/console")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	if diff := cmp.Diff([]string{"raw", "restored"}, *switched); diff != "" {
		t.Errorf("-want +got of the terminal:\n%s", diff)
	}
}

func TestSignalsDetachTheConsoleAndRestoreTheTerminal(t *testing.T) {
	s, switched := withConsole(t)
	signals := make(chan os.Signal, 2)
	s.System.NotifySignals = func() (<-chan os.Signal, func()) { return signals, func() {} }
	signals <- unix.SIGWINCH
	signals <- unix.SIGHUP
	s.MustRun(t, "", "console", "c1")
	if diff := cmp.Diff([]string{"raw", "restored"}, *switched); diff != "" {
		t.Errorf("-want +got of the terminal:\n%s", diff)
	}
}

func TestConsoleClosesWhenTheInstanceStops(t *testing.T) {
	s, switched := withConsole(t)
	s.ServeConsole("c1", func(c *clienttest.Command) { fmt.Fprint(c.Stdout, "halted") })
	if got := s.MustRun(t, "", "console", "c1"); got != howToDetach+"halted" {
		t.Errorf("got %q", got)
	}
	s.Reply("GET /1.0/instances/c1", api.Instance{Name: "c1", Status: "Stopped", StatusCode: api.Stopped})
	s.ReplyAsync("PUT /1.0/instances/c1/state", clitest.SucceededTask(""))
	s.Refuse("GET /1.0/instances/c1/console", 500, "no", nil)
	s.MustFail(t, "Error: no\n", "", "start", "--console", "c1")
	if diff := cmp.Diff([]string{"raw", "restored", "raw", "restored"}, *switched); diff != "" {
		t.Errorf("-want +got of the terminal:\n%s", diff)
	}
}

func TestStopAttachesTheConsole(t *testing.T) {
	s, _ := withConsole(t)
	s.ServeConsole("c1", func(c *clienttest.Command) { fmt.Fprint(c.Stdout, "halted") })
	s.ReplyAsync("PUT /1.0/instances/c1/state", clitest.SucceededTask(""))
	if got := s.MustRun(t, "", "stop", "c1", "--console"); got != howToDetach+"halted" {
		t.Errorf("got %q", got)
	}
	s.Refuse("POST /1.0/instances/c1/console", 400, "Instance is not running", nil)
	s.MustRun(t, "", "stop", "c1", "--console") // the stop completes before the console attaches
	failed := clitest.SucceededTask("")
	failed.StatusCode, failed.Err = api.Failure, "it does not stop"
	s.ReplyAsync("PUT /1.0/instances/c1/state", failed)
	s.MustFail(t, "Error: it does not stop\nInstance is not running\n", "", "stop", "c1", "--console")
	s.MustFail(t, "Error: --console can't be used while forcing instance shutdown\n", "", "stop", "c1", "--console", "--force")
}

func TestConsoleRequiresATerminalExceptForItsLog(t *testing.T) {
	s, _ := withConsole(t)
	s.System.StdinIsTerminal = false
	const none = "Error: inappropriate ioctl for device\nHint: a console needs a terminal; to show its log: incus console INSTANCE --show-log\n"
	for _, args := range []string{"console c1", "start c1 --console", "restart c1 --console=console", "launch bb c1 --console"} {
		s.MustFail(t, none, "", strings.Fields(args)...)
	}
	s.WantNoWrites(t)
	s.MustFail(t, "Error: --console can't be used with --all\n", "", "start", "--all", "--console")
	s.MustFail(t, "Error: --console only works with a single instance\n", "", "start", "c1", "c2", "--console")
	if got := s.MustRun(t, "", "console", "c1", "--show-log"); got != "boot line 1\nboot line 2\n\n" {
		t.Errorf("got %q", got)
	}
}
