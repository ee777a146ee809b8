package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config/application"
)

const (
	// stopGrace is how long a program may ignore its signal. Docker allows any program that long.
	stopGrace = 10 * time.Second
	// drainTime is how long the other processes may run after the servers have exited, as the rest of "server | gzip" must.
	drainTime = 2 * time.Second
	// terminatedFile, in a container's directory, has the number of the signal that counts as the cause of the exit after terminate.
	terminatedFile = "terminated"
	// stoppingFile has the host PIDs of the processes whose handler has received the stop signal in this run. They may remove the
	// handler while they shut down, and a later stop must not take them for processes that never had one.
	stoppingFile = "stopping"
)

// A shutdown is the state of one Runtime.Shutdown.
type shutdown struct {
	runtime *Runtime
	name    string
	// mayKill permits the kill of an application that ignores its signal, and killed says that it has happened.
	mayKill, killed bool
	// signaled is when an application got its signal. It gets only one, because many take a second as a request to exit at once.
	signaled time.Time
	// hadHandler says that the application had a handler at that time, or at an earlier stop.
	hadHandler bool
	// terminated says that terminate has killed the container.
	terminated bool
}

// step asks the container to halt. It is repeated until the container has exited.
func (s *shutdown) step(ctx context.Context, init *process) error {
	program := init
	if app, hasInit := s.runtime.application(s.name, init); app != nil {
		defer app.Close()
		program = app
	} else if hasInit {
		return nil // Wait ends the orphans
	}
	now, _ := s.runtime.readRunning(s.name) // without it the default signal is repeated
	signal := now.Spec.haltSignal(program)
	switch app := now.Spec.Application; {
	case app == nil:
		return program.Signal(signal)
	case app.isTerminable():
		return s.stopProgram(ctx, init, program, signal)
	case !s.signaled.IsZero():
		return nil
	case program != init || program.disposition(signal) == handled: // an init system may not have its handler yet
		s.signaled = time.Now()
	}
	return program.Signal(signal)
}

// isTerminable reports whether a stop ends the application if its signal cannot. a may be nil.
func (a *Application) isTerminable() bool { return a != nil && (a.DockerDefaults || a.NoInit) }

// stopProgram signals an application, and terminates it if the signal cannot end it.
func (s *shutdown) stopProgram(ctx context.Context, init, program *process, signal unix.Signal) error {
	isFirst := s.signaled.IsZero()
	if s.hadHandler || !isFirst && time.Since(s.signaled) < stopGrace {
		return nil
	}
	switch now := program.disposition(signal); {
	case program.Exited():
		return nil
	case now == handled:
		return s.signalHandler(ctx, init, program, signal)
	case s.runtime.stopping(s.name).has(program):
		s.hadHandler = true
		return nil
	case now == defaultAction:
		return s.terminate(ctx, init, program, signal, signal)
	case isFirst:
		s.signaled = time.Now()
		return program.Signal(signal)
	case !s.mayKill:
		return nil
	}
	err := s.terminate(ctx, init, program, signal, unix.SIGKILL)
	s.killed = s.terminated
	return err
}

// signalHandler signals a program that has a handler. From then on, only the program decides when it has finished.
func (s *shutdown) signalHandler(ctx context.Context, init, program *process, signal unix.Signal) error {
	s.signaled = time.Now()
	s.hadHandler = true
	s.runtime.recordStopping(s.name, program)
	if program != init {
		return program.Signal(signal)
	}
	raised, err := program.signalTraced(ctx, signal)
	if !raised {
		return err
	}
	return s.terminate(ctx, init, program, signal, signal)
}

// A pidList is the content of stoppingFile.
type pidList []string

func (l pidList) has(p *process) bool { return slices.Contains(l, strconv.Itoa(p.pid)) }

func (r *Runtime) stopping(name string) pidList {
	text, _ := os.ReadFile(r.path(name, stoppingFile))
	return strings.Fields(string(text))
}

// recordStopping replaces the content of stoppingFile.
func (r *Runtime) recordStopping(name string, processes ...*process) {
	pids := collect.Map(processes, func(p *process) string { return strconv.Itoa(p.pid) })
	_ = replace(r.path(name, stoppingFile), strings.Join(pids, " ")) // a full disk must not prevent a stop
}

// terminate takes the place of a signal's default action, which the kernel denies to PID 1. The program may be a shell with a
// server below it, so its descendants with a handler first get the signal. If they outlast ctx, the container keeps running.
// cause is the signal in the exit code.
func (s *shutdown) terminate(ctx context.Context, init, program *process, signal, cause unix.Signal) error {
	marker := s.runtime.path(s.name, terminatedFile)
	_ = replace(marker, strconv.Itoa(int(cause))) // a full disk must not prevent a stop
	tree := processTree{stopping: s.runtime.stopping(s.name)}
	defer tree.close()
	tree.suspend(ctx, program, signal)
	s.runtime.recordStopping(s.name, tree.servers...)
	for _, server := range tree.servers {
		if server.disposition(signal) == handled { // otherwise the signal would interrupt its shutdown
			_ = server.Signal(signal)
		}
	}
	if err := tree.awaitServers(ctx); err != nil {
		_ = os.Remove(marker)
		tree.resume()
		return err
	}
	s.terminated = true
	return errors.Join(init.Signal(unix.SIGKILL), thaw(init))
}

// awaitTermination waits for the exit that follows terminate, even if ctx has ended.
func (r *Runtime) awaitTermination(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTimeout)
	defer cancel()
	_, err := r.Wait(ctx, name)
	return err
}

// A processTree has the processes of a program without a handler for its stop signal.
type processTree struct {
	// stopping are the processes that an earlier stop has signaled.
	stopping pidList
	// servers are the program's nearest descendants that have a handler, or are stopping.
	servers   []*process
	suspended []*process
	opened    []*process
}

// suspend finds the servers below p. It suspends their ancestors, so that no script continues with its next command. Other
// processes keep running, because they may carry a server's output.
func (t *processTree) suspend(ctx context.Context, p *process, signal unix.Signal) {
	children := p.childIDs()
	if len(children) > 0 {
		_ = p.Signal(unix.SIGSTOP)
		t.suspended = append(t.suspended, p)
	}
	for _, pid := range children {
		if ctx.Err() != nil {
			return
		}
		child, _ := p.openChild(pid)
		if child == nil {
			continue
		}
		t.opened = append(t.opened, child)
		if t.stopping.has(child) || child.disposition(signal) == handled {
			t.servers = append(t.servers, child)
		} else {
			t.suspend(ctx, child, signal)
		}
	}
}

func (t *processTree) awaitServers(ctx context.Context) error {
	for _, server := range t.servers {
		if err := server.Wait(ctx); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil || len(t.servers) == 0 { // after a timeout, suspend may have missed a server
		return err
	}
	t.drain(ctx)
	return nil
}

// drain waits up to drainTime for the processes that may still carry a server's output.
func (t *processTree) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	for _, p := range t.opened {
		if !slices.Contains(t.suspended, p) {
			_ = p.Wait(ctx) // it is killed next
		}
	}
}

func (t *processTree) resume() {
	for _, p := range t.suspended {
		_ = p.Signal(unix.SIGCONT)
	}
}

func (t *processTree) close() {
	for _, p := range t.opened {
		p.Close()
	}
}

// terminatedBy returns the cause with which terminate was called in a container's last run, or 0.
func (r *Runtime) terminatedBy(name string) unix.Signal {
	text, _ := os.ReadFile(r.path(name, terminatedFile))
	return parseSignal(string(text))
}

// finishTermination kills a container whose program an earlier daemon has left suspended in terminate, once its servers
// have exited.
func (r *Runtime) finishTermination(ctx context.Context, name string, init *process) {
	if r.terminatedBy(name) == 0 || !wait.Sleep(ctx, stopGrace) {
		return
	}
	if r.terminatedBy(name) == 0 { // a stop has timed out, and resumed the program
		return
	}
	program := init
	if app, _ := r.application(name, init); app != nil {
		defer app.Close()
		program = app
	}
	now, _ := r.readRunning(name)
	signal := now.Spec.haltSignal(program)
	tree := processTree{stopping: r.stopping(name)}
	defer tree.close()
	tree.suspend(ctx, program, signal)
	if tree.awaitServers(ctx) == nil && r.terminatedBy(name) != 0 {
		_ = init.Signal(unix.SIGKILL)
	}
}

// DescribeStop names the process for which Shutdown waits, and its signal. The result is empty if the container does not run.
func (r *Runtime) DescribeStop(name string, mayKill bool) string {
	program, _ := r.init(name)
	if program == nil {
		return ""
	}
	defer program.Close()
	if app, _ := r.application(name, program); app != nil {
		defer app.Close()
		program = app
	}
	now, _ := r.readRunning(name)
	command, signal := strings.TrimSpace(string(program.read("comm"))), now.Spec.haltSignal(program)
	if mayKill && now.Spec.Application.isTerminable() && len(r.stopping(name)) == 0 && program.disposition(signal) == ignored {
		return fmt.Sprintf("%q ignores %s (a stop kills it after %.0f s)", command, signalName(signal), stopGrace.Seconds())
	}
	return fmt.Sprintf("%q has not exited after %s", command, signalName(signal))
}

// haltSignal returns the signal that asks a container's init or application to halt: that of lxc.signal.halt, if the user has set it.
func (s Spec) haltSignal(p *process) unix.Signal {
	if signal := parseSignal(rawValue(s.Raw, "signal.halt")); signal != 0 {
		return signal
	}
	app := s.Application
	args := strings.Split(strings.TrimSuffix(string(p.read("cmdline")), "\x00"), "\x00")
	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.pid))
	switch {
	case app != nil && !app.NoTerminal && application.IsShell(args): // an interactive shell survives SIGTERM, SIGINT and SIGQUIT
		return unix.SIGHUP
	case app != nil && app.StopSignal != "":
		return ParseSignal(app.StopSignal)
	case strings.HasPrefix(filepath.Base(program), "systemd"): // "systemd (deleted)" after an upgrade
		return sigRTMin + 3
	case app != nil:
		return unix.SIGTERM
	}
	return unix.SIGPWR
}
