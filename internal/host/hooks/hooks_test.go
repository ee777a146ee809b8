package hooks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHost returns a Host whose root is an empty directory, and whose daemon is no unit.
func newHost(t *testing.T) *Host {
	return &Host{root: t.TempDir(), runs: filepath.Join(t.TempDir(), "runs"), stateDir: "/state"}
}

func (h *Host) path(name string) string { return filepath.Join(h.root, name) }

// write creates an executable file below the root.
func (h *Host) write(t *testing.T, name, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(h.path(name)), 0o755))
	syscall.ForkLock.RLock() // a child that inherits the descriptor would make the file busy
	defer syscall.ForkLock.RUnlock()
	must(t, os.WriteFile(h.path(name), []byte(content), 0o755))
}

// withHook returns a Host with a shell script as its hook Upgrade.
func withHook(t *testing.T, script string) *Host {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("a hook must belong to root")
	}
	h := newHost(t)
	h.write(t, upgradeHook, "#!/bin/sh\n"+script+"\n")
	return h
}

const upgradeHook = Dir + "/" + Upgrade

func TestOnlyRootMayBeAbleToChangeAHook(t *testing.T) {
	const nobody = 65534
	var h *Host
	chmod := func(name string, mode os.FileMode) func() error {
		return func() error { return os.Chmod(h.path(name), mode) }
	}
	chown := func(name string) func() error { return func() error { return os.Lchown(h.path(name), nobody, 0) } }
	// link moves a file or a directory to /opt/moved, and leaves a link with that target. "ROOT" stands for the Host's root.
	link := func(name, target string) func() error {
		return func() error {
			return errors.Join(os.Mkdir(h.path("opt"), 0o755), os.Rename(h.path(name), h.path("opt/moved")),
				os.Symlink(strings.Replace(target, "ROOT", h.root, 1), h.path(name)))
		}
	}
	windows := func() error { return os.WriteFile(h.path(upgradeHook), []byte("#!/bin/sh\r\n"), 0) }
	type changes = []func() error
	absolute, relative := link(upgradeHook, "ROOT/opt/moved"), link(upgradeHook, "../../../opt/moved")
	for name, test := range map[string]struct {
		changes changes
		want    string
	}{
		"a regular file":               {nil, "<nil>"},
		"a private file":               {changes{chmod(upgradeHook, 0o700)}, "<nil>"},
		"not executable":               {changes{chmod(upgradeHook, 0o644)}, "/upgrade is not an executable file"},
		"writable by the group":        {changes{chmod(upgradeHook, 0o775)}, "/upgrade is writable by other users"},
		"writable by others":           {changes{chmod(upgradeHook, 0o757)}, "/upgrade is writable by other users"},
		"with Windows line ends":       {changes{windows}, "line ends"},
		"of another user":              {changes{chown(upgradeHook)}, "/upgrade does not belong to root"},
		"a writable directory":         {changes{chmod(Dir, 0o777)}, "/hooks is writable by other users"},
		"an ancestor of another user":  {changes{chown("etc")}, "/etc does not belong to root"},
		"an absolute link":             {changes{absolute}, "<nil>"},
		"a relative link":              {changes{relative}, "<nil>"},
		"a link of another user":       {changes{absolute, chown(upgradeHook)}, "/upgrade does not belong to root"},
		"a link to a writable file":    {changes{absolute, chmod("opt/moved", 0o777)}, "/opt/moved is writable"},
		"a link into a writable place": {changes{relative, chmod("opt", 0o777)}, "/opt is writable"},
		"a linked directory":           {changes{link(Dir, "../../opt/moved")}, "<nil>"},
		"a linked, writable directory": {changes{link(Dir, "../../opt/moved"), chmod("opt/moved", 0o777)}, "/opt/moved is writable"},
		"a link to a directory":        {changes{link(upgradeHook, "ROOT/opt")}, "is not an executable file"},
		"a dangling link":              {changes{link(upgradeHook, "missing")}, "the hook cannot be read"},
		"a loop of links":              {changes{link(upgradeHook, Upgrade)}, "the hook cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			h = withHook(t, "")
			for _, change := range test.changes {
				must(t, change())
			}
			err := h.Check(Upgrade)
			if !strings.Contains(fmt.Sprint(err), test.want) {
				t.Fatalf("got %v, want %q", err, test.want)
			}
			if err == nil {
				return
			}
			if api.AsError(err).Hint == "" {
				t.Errorf("%v has no hint", err)
			}
			if h.Start(t.Context(), Run{ID: "r-1", Hook: Upgrade}) == nil {
				t.Error("the hook was started")
			}
		})
	}
}

// The test only asks for the commands, and runs none.
func TestDefaultsApplyOnlyToThePackagedUnit(t *testing.T) {
	for _, test := range []struct {
		hook             string
		packaged, hasApt bool
		program, want    string
	}{
		{Reboot, false, true, packagedProgram, "does not run as the unit incus.service"},
		{Upgrade, false, true, packagedProgram, "does not run as the unit incus.service"},
		{Reboot, true, false, "/opt/incusd", "[systemctl reboot] <nil>"},
		{Upgrade, true, true, packagedProgram, "apt-get install --yes --quiet --allow-downgrades"},
		{Upgrade, true, true, "/opt/incusd", "the package would not replace /opt/incusd"},
		{Upgrade, true, false, packagedProgram, "apt-get is not installed"},
		{BeforeReboot, true, true, packagedProgram, ErrAbsent.Error()},
	} {
		h := newHost(t)
		h.isUnit, h.isPackaged, h.program = true, test.packaged, test.program
		t.Setenv("PATH", h.path("bin"))
		if test.hasApt {
			h.write(t, "bin/apt-get", "")
		}
		if got := fmt.Sprintln(h.command(test.hook)); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
	if h := New(t.TempDir(), t.TempDir()); h.isPackaged {
		t.Error("the test counts as the packaged unit")
	}
}

func TestPackagedUnitIsRecognizedByItsCgroup(t *testing.T) {
	for cgroups, want := range map[string]bool{
		"0::/system.slice/incus.service\n":                     true,
		"1:name=systemd:/\n0::/system.slice/incus.service/a\n": true,
		"0::/system.slice/incus.service-demo.scope\n":          false,
		"0::/system.slice/incus-demo.service\n":                false,
		"0::/lxc.payload.c1/system.slice/incus.service\n":      false,
	} {
		if packagedCgroup.MatchString(cgroups) != want {
			t.Errorf("%q: want %t", cgroups, want)
		}
	}
}

// await returns the result of a run once it has left the state Running.
func (h *Host) await(t *testing.T, id string) Result {
	t.Helper()
	poll.Require(t, time.Minute, "the hook ends", poll.True(func() bool { return h.Result(id).State != Running }))
	return h.Result(id)
}

func TestHookGetsOddPathsUnchanged(t *testing.T) {
	const odd = `a b'c"$HOME\*;` + "`d`\ne"
	h := withHook(t, `printf '%s|' "$#" "$1" "$INCUS_DIR" "$PWD" "${NOTIFY_SOCKET-unset}"; echo error >&2; exit 3`)
	h.runs, h.stateDir = filepath.Join(h.runs, odd), "/state/"+odd
	t.Setenv("NOTIFY_SOCKET", h.path("notify"))
	must(t, h.Start(t.Context(), Run{ID: "r-1", Hook: Upgrade, Package: "/packages/" + odd}))
	want := Result{State: Exited, ExitStatus: 3, Output: "1|/packages/" + odd + "|/state/" + odd + "|/|unset|error"}
	if got := h.await(t, "r-1"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestResultHasTheEndOfTheLastRun(t *testing.T) {
	h := withHook(t, "printf %s "+strings.Repeat("ü", keptOutput)+"end")
	for _, id := range []string{"r-1", "r-2"} {
		must(t, h.Start(t.Context(), Run{ID: id, Hook: Upgrade}))
		if got := h.await(t, id); got.State != Exited || got.Output != strings.Repeat("ü", keptOutput/2-2)+"end" {
			t.Errorf("got %+v", got)
		}
	}
	if got := h.Result("r-1"); got != (Result{}) {
		t.Errorf("the earlier run is kept: %+v", got)
	}
}

// startWaiting starts the run r-1, which lasts until the file "go" exists below the root. It returns the PID of the run's shell.
func startWaiting(t *testing.T) (h *Host, pid int) {
	t.Helper()
	h = withHook(t, `while [ -e "$0" ] && [ ! -e "$1" ]; do sleep 0.01; done`)
	must(t, h.Start(t.Context(), Run{ID: "r-1", Hook: Upgrade, Package: h.path("go")}))
	pid, ok := readNumber(filepath.Join(h.runs, "r-1", pidFile))
	if !ok || pid <= 1 {
		t.Fatalf("the PID is %d", pid)
	}
	return h, pid
}

func TestRunOutlivesItsHost(t *testing.T) {
	h, pid := startWaiting(t)
	if group, err := syscall.Getpgid(pid); err != nil || group != pid {
		t.Errorf("the shell %d is in the process group %d, where the daemon's signals reach it: %v", pid, group, err)
	}
	next := &Host{root: h.root, runs: h.runs}
	if got := next.Result("r-1"); got.State != Running || next.Busy() != filepath.Join(h.runs, "r-1") {
		t.Errorf("got %+v, busy with %q", got, next.Busy())
	}
	h.write(t, "go", "")
	if got := next.await(t, "r-1"); got != (Result{State: Exited}) || next.Busy() != "" {
		t.Errorf("got %+v, busy with %q", got, next.Busy())
	}
}

func TestRestartOfTheUnitDoesNotRepeatTheHook(t *testing.T) {
	h := withHook(t, `echo run >>"$1"`)
	must(t, h.Start(t.Context(), Run{ID: "r-1", Hook: Upgrade, Package: h.path("log")}))
	h.await(t, "r-1")
	err := exec.Command("/bin/sh", filepath.Join(h.runs, "r-1", scriptFile)).Run()
	if log := h.readLine("log"); log != "run" || err == nil {
		t.Errorf("the log has %q, and the second shell has ended with %v", log, err)
	}
}

func TestKilledRunIsLostEvenIfItsPIDIsReused(t *testing.T) {
	h, pid := startWaiting(t)
	must(t, syscall.Kill(-pid, syscall.SIGKILL))
	if got := h.await(t, "r-1"); got.State != Lost {
		t.Errorf("got %+v", got)
	}
	must(t, os.WriteFile(filepath.Join(h.runs, "r-1", pidFile), fmt.Appendln(nil, os.Getpid()), 0o600))
	if got := h.Result("r-1"); got.State != Lost || h.Busy() != "" {
		t.Errorf("with the PID of another process: %+v, busy with %q", got, h.Busy())
	}
}

func TestOutputCannotControlATerminal(t *testing.T) {
	path := filepath.Join(t.TempDir(), outputFile)
	must(t, os.WriteFile(path, []byte("10%\r20%\r\n\x1b[2J\x00done\t.\xff\n"), 0o600))
	if got, want := readEnd(path), "10%\n20%\n[2Jdone\t."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExitStatusIsRecordedOnADiskThatTheHookHasFilled(t *testing.T) {
	h := withHook(t, `head -c 2M /dev/zero >"$1"; exit 100`)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
	h.runs = filepath.Join(disk, "runs")
	must(t, h.Start(t.Context(), Run{ID: "r-1", Hook: Upgrade, Package: filepath.Join(disk, "fill")}))
	if got := h.await(t, "r-1"); got.State != Exited || got.ExitStatus != 100 {
		t.Errorf("got %+v", got)
	}
}

func TestListNamesEachFileThatWillNotRun(t *testing.T) {
	if l := newHost(t).List(); len(l.Hooks)+len(l.Ignored) > 0 {
		t.Errorf("a host without hooks lists %+v", l)
	}
	h := withHook(t, "true")
	for _, name := range []string{"before-reboot.sh", Reboot} {
		h.write(t, Dir+"/"+name, "#!/bin/sh\n")
	}
	must(t, os.Chmod(h.path(Dir+"/"+Reboot), 0o644))
	got := strings.ReplaceAll(fmt.Sprint(h.List()), h.root, "")
	const want = `{[upgrade] ["before-reboot.sh" (a hook is named before-reboot, reboot or upgrade) ` +
		`"reboot" (the hook /etc/incusd/hooks/reboot is not an executable file)]}`
	if got != want {
		t.Errorf("the list is %s, want %s", got, want)
	}
}
