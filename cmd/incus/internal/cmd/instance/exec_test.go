package instance_test

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

// onTerminal gives a shell a 100x30 terminal. It returns the log of terminal mode changes.
func onTerminal(s *clitest.Shell) *[]string {
	switched := &[]string{}
	s.System.StdinIsTerminal, s.System.StdoutIsTerminal = true, true
	s.System.TerminalSize = func() (int, int) { return 100, 30 }
	s.System.MakeRaw = func() (func(), error) {
		*switched = append(*switched, "raw")
		return func() { *switched = append(*switched, "restored") }, nil
	}
	return switched
}

func TestExecReturnsTheExitCodeOfTheCommand(t *testing.T) {
	s := clitest.NewShell(t)
	s.Env["TERM"] = "xterm"
	s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
		in, _ := io.ReadAll(c.Stdin)
		fmt.Fprintf(c.Stdout, "out %s", in)
		fmt.Fprint(c.Stderr, "err")
		return 3, ""
	})
	s.Run("abc", "exec", "c1", "--env", "A=b", "--user", "1000", "--group", "7", "--cwd", "/tmp", "--", "sh", "-c", "exit 3")
	if s.ExitCode != 3 || s.Stdout.String() != "out abc" || s.Stderr.String() != "err" {
		t.Errorf("exit code %d, stdout %q, stderr %q", s.ExitCode, &s.Stdout, &s.Stderr)
	}
	want := `{"command":["sh","-c","exit 3"],"wait-for-websocket":true,"interactive":false,"environment":{"A":"b","TERM":"xterm"},` +
		`"width":0,"height":0,"record-output":false,"user":1000,"group":7,"cwd":"/tmp"}`
	if diff := cmp.Diff(want, s.Body(t, "POST /1.0/instances/c1/exec")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestExecReportsAMissingCommand(t *testing.T) {
	s := clitest.NewShell(t)
	s.ServeExec("c1", func(*clienttest.Command) (int, string) { return 127, "Command not found" })
	s.Run("", "exec", "c1", "nosuchcommand")
	if s.ExitCode != 127 || s.Stderr.String() != "Error: Command not found\n" {
		t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
	}
}

func TestShellRunsOnTheTerminal(t *testing.T) {
	s := clitest.NewShell(t)
	switched := onTerminal(s)
	s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
		fmt.Fprint(c.Stdout, strings.Join(c.Command, " "), c.Interactive, c.Width, c.Height)
		return 0, ""
	})
	if got := s.MustRun(t, "", "shell", "c1"); got != "su -ltrue 100 30" {
		t.Errorf("got %q", got)
	}
	if diff := cmp.Diff([]string{"raw", "restored"}, *switched); diff != "" {
		t.Errorf("-want +got of the terminal:\n%s", diff)
	}
}

func TestExecAllocatesATerminalOnlyIfForcedOrInteractive(t *testing.T) {
	for args, want := range map[string]bool{
		"": true, "-T": false, "-n": false, "--mode non-interactive": false, "--mode interactive": true, "-t": true, "-t -n": false,
	} {
		t.Run(args, func(t *testing.T) {
			s := clitest.NewShell(t)
			onTerminal(s)
			s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
				fmt.Fprint(c.Stdout, c.Interactive)
				return 0, ""
			})
			if got := s.MustRun(t, "", append(strings.Fields("exec c1 "+args), "true")...); got != fmt.Sprint(want) {
				t.Errorf("got %s", got)
			}
		})
	}
	s := clitest.NewShell(t)
	s.MustFail(t, "Error: You can't pass -t and -T at the same time\n", "", "exec", "c1", "-t", "-T", "--", "true")
	s.MustFail(t, "Error: You can't pass -t or -T at the same time as --mode\n", "", "exec", "c1", "-t", "--mode", "interactive", "--", "true")
	s.MustFail(t, "Error: unknown shorthand flag: 'l' in -l\nHint: put the command's own flags after --: incus exec INSTANCE -- ls -l\n",
		"", "exec", "c1", "ls", "-l")
	s.MustFail(t, "Error: Unknown mode \"x\"\nHint: use auto, interactive or non-interactive\n", "", "exec", "c1", "--mode", "x", "--", "true")
	s.WantRequests(t)
}

func TestExecForwardsSignals(t *testing.T) {
	s := clitest.NewShell(t)
	onTerminal(s)
	signals := make(chan os.Signal)
	s.System.NotifySignals = func() (<-chan os.Signal, func()) { return signals, func() {} }
	s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
		for _, number := range []syscall.Signal{syscall.SIGWINCH, syscall.SIGTERM} {
			signals <- number
			fmt.Fprint(c.Stdout, <-c.Control)
		}
		return 143, ""
	})
	s.Run("", "exec", "c1", "sleep", "9")
	if want := "{window-resize map[height:30 width:100] 0}{signal map[] 15}"; s.Stdout.String() != want || s.ExitCode != 143 {
		t.Errorf("exit code %d, stdout %s, want %s", s.ExitCode, &s.Stdout, want)
	}
}

func TestExecRequiresARunningInstance(t *testing.T) {
	s := clitest.NewShell(t)
	s.Refuse("POST /1.0/instances/c1/exec", 400, "Instance is not running", nil)
	s.MustFail(t, "Error: Instance is not running\n", "", "exec", "c1", "--", "true")
	s.MustFail(t, "Error: Missing instance name\nHint: see incus list\n", "", "shell", "local:")
}

func TestExecHintsAtTheNextStepOnATerminal(t *testing.T) {
	s := clitest.NewShell(t)
	s.UseTerminal(80)
	for program, want := range map[string]string{"bash": "incus exec c1 -- sh\n", "vim": `lacks "vim"`, "ls -l": "sh -c"} {
		s.ServeExec("c1", func(*clienttest.Command) (int, string) { return 127, "Command not found" })
		s.Run("", "exec", "c1", "--", program)
		if s.ExitCode != 127 || !strings.Contains(s.Stderr.String(), want) {
			t.Errorf("%s: exit code %d, %s", program, s.ExitCode, &s.Stderr)
		}
	}
	stopped := api.ErrorMetadata{Reason: api.BadRequest, Hint: "incus start c1"}
	s.Refuse("POST /1.0/instances/c1/exec", 400, "Instance is not running", stopped)
	s.MustFail(t, "Error: Instance is not running\nHint: incus start c1\n", "", "exec", "c1", "--", "true")
}
