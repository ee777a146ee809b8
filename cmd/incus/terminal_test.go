package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

// asProgram is the environment variable that makes the test binary run as incus, so that tests can give it a terminal
// and send it signals.
const asProgram = "INCUS_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
	}
	os.Exit(m.Run())
}

// program returns a command that runs incus as a separate process against the daemon s.
func program(t *testing.T, s *clienttest.Server, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = []string{asProgram + "=1", "INCUS_DIR=" + s.Dir, "INCUS_CONF=" + t.TempDir(), "HOME=" + t.TempDir(), "TERM=xterm"}
	return cmd
}

// openPTY opens a pseudo-terminal of 100 x 30 characters.
func openPTY(t *testing.T) (master, slave *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { master.Close() })
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	err = errors.Join(err, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0), resize(master, 100, 30))
	if err != nil {
		t.Fatal(err)
	}
	slave, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	return master, slave
}

func resize(master *os.File, width, height uint16) error {
	return unix.IoctlSetWinsize(int(master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: height})
}

// expect reads from r until text appears.
func expect(t *testing.T, r io.Reader, text string) {
	t.Helper()
	var read []byte
	for one := make([]byte, 1); !bytes.HasSuffix(read, []byte(text)); {
		if _, err := r.Read(one); err != nil {
			t.Fatalf("%v before %q; read %q", err, text, read)
		}
		read = append(read, one...)
	}
}

func TestExecPutsTheTerminalInRawMode(t *testing.T) {
	s := clienttest.New(t)
	s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
		fmt.Fprintf(c.Stdout, "size %dx%d.", c.Width, c.Height)
		key := make([]byte, 1)
		if _, err := io.ReadFull(c.Stdin, key); err != nil {
			return 1, err.Error()
		}
		fmt.Fprintf(c.Stdout, "key %d.", key[0])
		fmt.Fprintf(c.Stdout, "%v.", (<-c.Control).Args)
		return 5, ""
	})
	master, slave := openPTY(t)
	before, err := unix.IoctlGetTermios(int(master.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	cmd := program(t, s, "exec", "c1", "sh")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = slave, slave, slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	slave.Close() // so that reads end when the program exits
	expect(t, master, "size 100x30.")
	if _, err := master.Write([]byte{3}); err != nil { // in raw mode, Ctrl-C is ordinary input
		t.Fatal(err)
	}
	expect(t, master, "key 3.")
	if err := resize(master, 90, 20); err != nil {
		t.Fatal(err)
	}
	expect(t, master, "map[height:20 width:90].")
	_ = cmd.Wait() // the exit code is checked below
	if code := cmd.ProcessState.ExitCode(); code != 5 {
		t.Errorf("exit code %d", code)
	}
	after, err := unix.IoctlGetTermios(int(master.Fd()), unix.TCGETS)
	if diff := cmp.Diff(before, after); err != nil || diff != "" {
		t.Errorf("the terminal is not as before: %v\n%s", err, diff)
	}
}

func TestProcessForwardsSignalsAndKeepsRunning(t *testing.T) {
	s := clienttest.New(t)
	s.ServeExec("c1", func(c *clienttest.Command) (int, string) {
		fmt.Fprint(c.Stdout, "ready.")
		var got []api.InstanceExecControl
		for range 2 {
			got = append(got, <-c.Control)
			fmt.Fprintf(c.Stdout, "signal %d.", got[len(got)-1].Signal)
		}
		return 128 + got[1].Signal, ""
	})
	cmd := program(t, s, "exec", "c1", "sleep", "9")
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	expect(t, stdout, "ready.")
	for _, number := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if err := cmd.Process.Signal(number); err != nil {
			t.Fatal(err)
		}
		expect(t, stdout, fmt.Sprintf("signal %d.", number))
	}
	_ = cmd.Wait() // the exit code is checked below
	if code := cmd.ProcessState.ExitCode(); code != 143 {
		t.Errorf("exit code %d", code)
	}
}

func TestClusterListFitsThePseudoTerminal(t *testing.T) {
	s := clitest.Clustered(t)
	for _, width := range []int{80, 120} {
		master, slave := openPTY(t)
		cmd := program(t, s.Server, "cluster", "list")
		cmd.Stdout = slave
		if err := resize(master, uint16(width), 24); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		slave.Close()
		out, _ := io.ReadAll(master) // ends with EIO when the program exits
		if err := cmd.Wait(); err != nil || !bytes.Contains(out, []byte("| node1 ")) {
			t.Fatalf("%v:\n%s", err, out)
		}
		clitest.WantWidth(t, strings.ReplaceAll(string(out), "\r", ""), width)
	}
}
