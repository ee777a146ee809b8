package cli

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"incusd/internal/testenv/poll"
	"incusd/test/internal/binaries"
	"incusd/test/internal/incusd"
)

// waitTimeout is how long a script waits for a daemon, or for a condition, before it fails.
const waitTimeout = 30 * time.Second

// daemons are those of one script. The key is the member's name, which is also the name of
// its state directory in the script's directory.
type daemons struct {
	dir     string
	running map[string]*incusd.Process
}

// daemonsKey is the key of a script's *daemons among its values.
type daemonsKey struct{}

func newDaemons(dir string) *daemons {
	return &daemons{dir: dir, running: map[string]*incusd.Process{}}
}

func of(ts *testscript.TestScript) *daemons { return ts.Value(daemonsKey{}).(*daemons) }

// stateDir is the member's INCUS_DIR.
func (d *daemons) stateDir(name string) string { return filepath.Join(d.dir, name) }

// deleteContainers deletes the containers that a script has left in any project, because they outlive their daemon.
func (d *daemons) deleteContainers(env []string) {
	const script = `incus list --all-projects -c en -f csv | while IFS=, read -r project name; do
		incus delete -f "$name" --project "$project"
	done`
	for name := range d.running {
		if left, _ := filepath.Glob(filepath.Join(d.stateDir(name), "containers", "*")); len(left) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		cmd := exec.CommandContext(ctx, "sh", "-c", script)
		cmd.Env = append(slices.Clone(env), "INCUS_DIR="+d.stateDir(name))
		_ = cmd.Run() // if the daemon does not answer, the script has failed anyway
		cancel()
	}
}

func (d *daemons) killAll() {
	for _, running := range d.running {
		running.Kill()
	}
}

// deaths tells which daemons have ended without being asked to.
func (d *daemons) deaths() string {
	var b strings.Builder
	for name, running := range d.running {
		if running.HasExited() {
			fmt.Fprintf(&b, "%s has ended by itself: %v\n", name, running.Status())
		}
	}
	return b.String()
}

// logs are the ends of all daemons' logs.
func (d *daemons) logs() string {
	files, _ := filepath.Glob(filepath.Join(d.dir, "*.log")) // the pattern is valid
	var b strings.Builder
	for _, file := range files {
		fmt.Fprintln(&b, incusd.LogTail(file))
	}
	return b.String()
}

// launch starts the daemons of members in the script's environment, and uses the first. All are started before the first is
// awaited, since members that come back need each other.
func launch(ts *testscript.TestScript, names []string, await func(*incusd.Process, time.Duration) error) {
	d := of(ts)
	for _, name := range names {
		if d.running[name] != nil {
			ts.Fatalf("%s runs already", name)
		}
		cmd := exec.Command(filepath.Join(binaries.Dir, "incusd"), "--verbose")
		for _, variable := range []string{"PATH", "HOME", "TZ", "INCUS_CONF"} {
			cmd.Env = append(cmd.Env, variable+"="+ts.Getenv(variable))
		}
		started, err := incusd.Start(d.stateDir(name), cmd, (*exec.Cmd).Start)
		ts.Check(err)
		d.running[name] = started
	}
	for _, name := range names {
		ts.Check(await(d.running[name], waitTimeout))
	}
	use(ts, false, names[:1])
}

// daemonOf returns the daemon of a member that the script has started and not yet stopped.
func daemonOf(ts *testscript.TestScript, name string) *incusd.Process {
	if of(ts).running[name] == nil {
		ts.Fatalf("%s does not run", name)
	}
	return of(ts).running[name]
}

// exitStatus waits until a member's daemon has exited, and returns nil if it did so cleanly.
func exitStatus(ts *testscript.TestScript, name string) error {
	daemon := daemonOf(ts, name)
	delete(of(ts).running, name)
	ts.Check(daemon.AwaitExit(waitTimeout))
	return daemon.Status()
}

// start MEMBER...
func start(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "start", neg, len(args) > 0)
	launch(ts, args, (*incusd.Process).AwaitReady)
}

// wake MEMBER...
func wake(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "wake", neg, len(args) > 0)
	launch(ts, args, (*incusd.Process).AwaitAnswer)
}

// use MEMBER
func use(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "use", neg, len(args) == 1)
	ts.Setenv("INCUS_DIR", of(ts).stateDir(args[0]))
}

// crash MEMBER...
func crash(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "crash", neg, len(args) > 0)
	for _, name := range args {
		ts.Check(daemonOf(ts, name).Signal(syscall.SIGKILL))
		if exitStatus(ts, name) == nil {
			ts.Fatalf("%s ended cleanly although it was killed", name)
		}
	}
}

// halt MEMBER...: not called stop, which in testscript ends the script, as passed.
func halt(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "halt", neg, len(args) > 0)
	for _, name := range args {
		ts.Check(daemonOf(ts, name).Signal(syscall.SIGTERM))
		if err := exitStatus(ts, name); err != nil {
			ts.Fatalf("%s: %v", name, err)
		}
	}
}

// ended MEMBER
func ended(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "ended", neg, len(args) == 1)
	if err := exitStatus(ts, args[0]); err != nil {
		ts.Fatalf("%s: %v", args[0], err)
	}
}

// until PATTERN CMD...
func until(ts *testscript.TestScript, neg bool, args []string) {
	positive(ts, "until", neg, len(args) >= 2)
	pattern := compile(ts, args[0])
	err := poll.Until(waitTimeout, poll.True(func() bool {
		return ts.Exec(args[1], args[2:]...) == nil && pattern.MatchString(ts.ReadFile("stdout"))
	}))
	if err != nil {
		ts.Fatalf("%s does not print %q within %s", strings.Join(args[1:], " "), args[0], waitTimeout)
	}
}

// positive fails the script if a command that cannot be negated is, or has wrong arguments.
func positive(ts *testscript.TestScript, command string, neg, wellFormed bool) {
	if neg {
		ts.Fatalf("%s cannot be negated", command)
	}
	if !wellFormed {
		ts.Fatalf("%s: wrong number of arguments; see the comment on package cli", command)
	}
}
