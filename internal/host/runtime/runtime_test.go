package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/runtime/inside"
	"incusd/internal/testenv/ownnet"
)

// dir is for what all tests use.
var dir string

// TestMain runs all tests in a network of their own.
func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	var err error
	if dir, err = os.MkdirTemp("", "runtime"); err != nil {
		panic(err)
	}
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// soon is a context for what takes a moment.
func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// newContainer makes a runtime, and the files of a small container that it could start.
func newContainer(t *testing.T) (*Runtime, Spec) {
	t.Helper()
	dir := t.TempDir()
	r := New(filepath.Join(dir, "containers"), slog.New(slog.DiscardHandler))
	if err := r.Check(); err != nil {
		t.Skip(err)
	}
	if !ownnet.Inside() {
		t.Skip("a network namespace of its own cannot be made")
	}
	r.self.path = helperProgram(t)
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Skip("the container is made of busybox: install the package busybox-static")
	}
	root := filepath.Join(dir, "root")
	for _, name := range []string{"bin", "sbin", "etc", "dev", "proc", "sys", "root", "tmp", "mnt"} {
		must(t, os.MkdirAll(filepath.Join(root, name), 0o755))
	}
	must(t, os.Chmod(filepath.Join(root, "tmp"), 0o777))
	must(t, os.WriteFile(filepath.Join(root, "bin/busybox"), busybox, 0o755))
	for _, name := range []string{"sh", "cat", "ls", "id", "sleep", "env", "pwd", "tty", "stty", "reboot", "mount", "mknod", "kill", "ip", "head", "dd", "true", "grep", "unshare", "mkdir"} {
		must(t, os.Symlink("busybox", filepath.Join(root, "bin", name)))
	}
	must(t, os.Symlink("../bin/busybox", filepath.Join(root, "sbin/init")))
	must(t, os.WriteFile(filepath.Join(root, "etc/inittab"), []byte("::sysinit:/bin/true\n"), 0o644))
	s := Spec{
		Name: "c1", Hostname: "small", Root: root, IDs: IDs{{Users: true, Groups: true, Outside: 1_000_000, Size: 65_536}},
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := errors.Join(r.Kill(ctx, s.Name), r.Remove(ctx, s.Name)); err != nil {
			t.Error(err)
		}
		if groups, _ := filepath.Glob("/sys/fs/cgroup/*/lxc.*." + r.lxcName(s.Name)); len(groups) > 0 {
			t.Errorf("these control groups are left: %q", groups)
		}
	})
	return r, s
}

// helperProgram is the program that Exec takes into containers. It must be static: a container may have no libraries.
func helperProgram(t *testing.T) string {
	t.Helper()
	path, err := buildInside()
	must(t, err)
	return path
}

var buildInside = sync.OnceValues(func() (string, error) {
	path := filepath.Join(dir, "inside")
	cmd := exec.Command("go", "build", "-trimpath", "-o", path, "./testdata/inside")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if said, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, said)
	}
	return path, nil
})

func start(t *testing.T, r *Runtime, s Spec) {
	t.Helper()
	if err := r.Start(soon(t), s); err != nil {
		log, _ := os.ReadFile(r.path(s.Name, "lxc.log"))
		t.Fatalf("%v\n%s", err, log)
	}
}

// run runs a command in a container and returns what it says on both streams.
func run(t *testing.T, r *Runtime, s Spec, c Command) (stdout, stderr string, code int) {
	t.Helper()
	p, err := r.Exec(soon(t), s.Name, c)
	must(t, err)
	defer context.AfterFunc(soon(t), p.Kill)()
	must(t, p.Stdin.Close())
	said := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(p.Stderr)
		said <- string(b)
	}()
	b, err := io.ReadAll(p.Stdout)
	must(t, err)
	stderr = <-said
	code, err = p.Wait()
	must(t, err)
	must(t, errors.Join(p.Stdout.Close(), p.Stderr.Close()))
	return string(b), stderr, code
}

func shell(text string) Command { return Command{Args: []string{"sh", "-c", text}} }

func status(t *testing.T, r *Runtime, s Spec, want api.StatusCode) State {
	t.Helper()
	state, err := r.State(s.Name)
	must(t, err)
	if state.Status != want || (state.PID != 0) != (want == api.Running || want == api.Frozen) {
		t.Fatalf("state is %+v, expected %s", state, want)
	}
	return state
}

func TestContainerRunsUntilItIsKilled(t *testing.T) {
	r, s := newContainer(t)
	status(t, r, s, api.Stopped)
	before := time.Now()
	start(t, r, s)
	state := status(t, r, s, api.Running)
	if d := state.StartedAt.Sub(before); d.Abs() > 5*time.Second {
		t.Errorf("it is said to have started %s after it was asked to", d)
	}
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "is running") {
		t.Errorf("a second start says %v", err)
	}
	if err := r.Remove(soon(t), s.Name); err == nil {
		t.Error("a running container could be removed")
	}
	if again := status(t, r, s, api.Running); again != state {
		t.Errorf("the container changed from %+v to %+v", state, again)
	}

	// Another daemon finds it, too.
	next := New(r.dir, r.log)
	type result struct {
		End End
		Err error
	}
	waited := make(chan result, 1)
	go func() {
		end, err := next.Wait(soon(t), s.Name)
		waited <- result{end, err}
	}()
	must(t, r.Kill(soon(t), s.Name))
	if got := <-waited; got.Err != nil || !got.End.Killed {
		t.Errorf("Wait says %+v", got)
	}
	status(t, r, s, api.Stopped)
	must(t, r.Kill(soon(t), s.Name))
	must(t, r.Remove(soon(t), s.Name))
	if _, err := os.Stat(r.path(s.Name)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory of a removed container: %v", err)
	}
	if _, err := os.Stat(filepath.Join(s.Root, "bin/busybox")); err != nil {
		t.Errorf("the files of a removed container: %v", err)
	}
}

func TestStartThatFailsSaysWhyAndLeavesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Spec)
		want   string
	}{
		"no init":             {func(s *Spec) { must(t, os.Remove(filepath.Join(s.Root, "sbin/init"))) }, "No such file"},
		"no bridge":           {func(s *Spec) { s.NICs = []NIC{{Name: "eth0", Link: "none0"}} }, "none0"},
		"no source":           {func(s *Spec) { s.Mounts = []Mount{{Source: "/nowhere", Target: "/mnt"}} }, "/nowhere"},
		"a line in a value":   {func(s *Spec) { s.Hostname = "a\nlxc.init.cmd = /bin/sh" }, "line break"},
		"no range of IDs":     {func(s *Spec) { s.IDs = nil }, "user IDs"},
		"a path for its name": {func(s *Spec) { s.Name = "../x" }, "name"},
	} {
		t.Run(name, func(t *testing.T) {
			r, s := newContainer(t)
			c.change(&s)
			err := r.Start(soon(t), s)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("the error is %v, expected one with %q", err, c.want)
			}
			status(t, r, s, api.Stopped)
		})
	}
}

func TestCommandHasItsStreamsUserAndExitCode(t *testing.T) {
	r, s := newContainer(t)
	s.Environment = map[string]string{"GIVEN": " a 'b' \"c\" #d ", "OTHER": "old"}
	start(t, r, s)
	for _, c := range []struct {
		command        Command
		stdout, stderr string
		code           int
	}{
		{shell("echo out; echo err >&2; exit 7"), "out\n", "err\n", 7},
		{shell("kill -TERM $$"), "", "", 143},
		{Command{Args: []string{"missing"}}, "", "", 127},
		{Command{Args: []string{"/etc/inittab"}}, "", "", 126},
		{Command{Args: []string{"id"}, User: 1000, Group: 100}, "uid=1000 gid=100\n", "", 0},
		{Command{Args: []string{"pwd"}, Dir: "/tmp"}, "/tmp\n", "", 0},
		{Command{Args: []string{"pwd"}, defaultDir: "/nowhere", Environment: map[string]string{"HOME": "/root"}}, "/root\n", "", 0},
		{Command{Args: []string{"sh", "-c", `echo "$GIVEN|$OTHER|$container"`}, Environment: map[string]string{"OTHER": "new\nline"}}, " a 'b' \"c\" #d |new\nline|lxc\n", "", 0},
		{Command{Args: []string{"sh", "-c", "echo written > /dev/stdout"}, User: 1000}, "written\n", "", 0},
	} {
		stdout, stderr, code := run(t, r, s, c.command)
		got, want := []any{stdout, stderr, code}, []any{c.stdout, c.stderr, c.code}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%q: %s", c.command.Args, diff)
		}
	}
}

func TestCommandCanBeFedAndEnded(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	p, err := r.Exec(soon(t), s.Name, Command{Args: []string{"cat"}})
	must(t, err)
	_, err = io.WriteString(p.Stdin, "hello")
	must(t, err)
	b := make([]byte, 5)
	_, err = io.ReadFull(p.Stdout, b)
	must(t, err)
	must(t, p.Signal(syscall.SIGINT))
	if code, err := p.Wait(); string(b) != "hello" || code != 130 || err != nil {
		t.Errorf("it said %q and ended with %d, %v", b, code, err)
	}
	must(t, p.Signal(syscall.SIGINT))
	p.close()
}

func TestOutputEndsAlthoughTheCommandLeavesSomebodyBehind(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	if stdout, _, code := run(t, r, s, shell("sleep 1000 & echo done")); stdout != "done\n" || code != 0 {
		t.Errorf("it said %q and ended with %d", stdout, code)
	}
}

func TestCommandForContainersSaysSoElsewhere(t *testing.T) {
	said, err := exec.Command(helperProgram(t)).CombinedOutput()
	if err == nil || !strings.Contains(string(said), "runs it inside containers") {
		t.Errorf("it says %q, %v", said, err)
	}
}

// newDisk makes a disk of this test's own, which begins with text.
func newDisk(t *testing.T, text string) (path string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "disk")
	must(t, os.WriteFile(file, append([]byte(text), make([]byte, 1<<20)...), 0o600))
	said, err := exec.Command("losetup", "--find", "--show", file).Output()
	if err != nil {
		t.Skip("a disk of its own cannot be made: ", err)
	}
	path = strings.TrimSpace(string(said))
	t.Cleanup(func() {
		if said, err := exec.Command("losetup", "--detach", path).CombinedOutput(); err != nil {
			t.Errorf("detach %s: %v: %s", path, err, said)
		}
	})
	return path
}

func TestContainerSeesNothingOfTheHostThatItWasNotGiven(t *testing.T) {
	t.Setenv("SECRET_OF_THE_DAEMON", "x")
	inherited, err := unix.Open(t.TempDir(), unix.O_RDONLY|unix.O_DIRECTORY, 0) // not closed when a program starts
	must(t, err)
	defer unix.Close(inherited)
	var disk unix.Stat_t
	must(t, unix.Stat(newDisk(t, "text"), &disk))
	for _, privileged := range []bool{false, true} {
		t.Run(map[bool]string{false: "unprivileged", true: "privileged"}[privileged], func(t *testing.T) {
			r, s := newContainer(t)
			s.Privileged = privileged
			start(t, r, s)
			for _, c := range []struct{ command, want string }{
				{"ls /proc/self/fd", "0\n1\n2\n3\n"}, // 3 is the directory itself
				{"ls /proc/1/fd", "0\n1\n2\n"},
				{"cat /proc/1/environ", "container=lxc\x00"},
				{"cat /proc/self/environ", "PATH=" + inside.DefaultPath + "\x00container=lxc\x00"},
				{"ls /", "bin\ndev\netc\nmnt\nproc\nroot\nsbin\nsys\ntmp\n"},
				{"ls /sys/class/net", "lo\n"},
			} {
				if stdout, stderr, _ := run(t, r, s, Command{Args: strings.Fields(c.command)}); stdout != c.want {
					t.Errorf("%s: %q %q", c.command, stdout, stderr)
				}
			}
			// No such action exists, so the call reads nothing: the kernel would say that it is invalid.
			program, err := os.ReadFile(helperProgram(t))
			must(t, err)
			must(t, os.WriteFile(filepath.Join(s.Root, "bin/ask-log"), program, 0o755))
			if stdout, _, _ := run(t, r, s, Command{Args: []string{"ask-log", "log"}}); stdout != "operation not permitted" {
				t.Errorf("asking for the host's log says %q", stdout)
			}
			if stdout, _, code := run(t, r, s, shell(fmt.Sprintf("mknod /tmp/disk b %d %d && head -c 4 /tmp/disk", unix.Major(disk.Rdev), unix.Minor(disk.Rdev)))); code == 0 {
				t.Errorf("it reads from a disk that it was not given: %q", stdout)
			}
		})
	}
}

func TestDeviceAmongTheFilesOfAContainerOpensNoDisk(t *testing.T) {
	var disk unix.Stat_t
	must(t, unix.Stat(newDisk(t, "text"), &disk))
	r, s := newContainer(t)
	must(t, unix.Mknod(filepath.Join(s.Root, "disk"), unix.S_IFBLK|0o600, int(disk.Rdev)))
	start(t, r, s)
	expect(t, r, s, map[string]string{"head -c 4 /disk": "", "echo > /dev/null && echo done": "done\n"})
}
