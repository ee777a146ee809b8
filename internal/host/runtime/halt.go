package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/config/application"
	"incusd/internal/wait"
)

const (
	// stopGrace is how long processes may delay the stop of a program that has no handler for its signal. Docker allows any
	// program that long.
	stopGrace = 10 * time.Second
	// terminatedFile, in a container's directory, has the number of the signal for which terminate ends the container.
	terminatedFile = "terminated"
)

// A shutdown is the state of one Runtime.Stop.
type shutdown struct {
	runtime *Runtime
	name    string
	// signaled is when an application got its signal. It gets only one, because many take a second as a request to exit at once.
	signaled time.Time
	// hadHandler says that the application had a handler at that time.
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
	case app.DockerDefaults || app.NoInit:
		return s.stopProgram(ctx, init, program, signal)
	case !s.signaled.IsZero():
		return nil
	case program != init || program.disposition(signal) == handled: // an init system may not have its handler yet
		s.signaled = time.Now()
	}
	return program.Signal(signal)
}

// stopProgram signals an application, and terminates it if the signal cannot end it.
func (s *shutdown) stopProgram(ctx context.Context, init, program *process, signal unix.Signal) error {
	isFirst := s.signaled.IsZero()
	if !isFirst && time.Since(s.signaled) < stopGrace {
		return nil
	}
	switch now := program.disposition(signal); {
	case program.Exited():
		return nil
	case now == defaultAction: // also that of Node.js, whose handler removes itself and raises the signal again
	case isFirst, now == handled && !s.hadHandler:
		s.signaled = time.Now()
		s.hadHandler = now == handled
		return program.Signal(signal)
	case s.hadHandler:
		return nil
	}
	return s.terminate(ctx, init, program, signal)
}

// terminate takes the place of a signal's default action, which the kernel denies to PID 1. The program may be a shell with a
// server below it, so its descendants with a handler first get the signal, and stopGrace to exit.
func (s *shutdown) terminate(ctx context.Context, init, program *process, signal unix.Signal) error {
	_ = replace(s.runtime.path(s.name, terminatedFile), strconv.Itoa(int(signal))) // a full disk must not prevent a stop
	ctx, cancel := context.WithTimeout(ctx, stopGrace)
	defer cancel()
	for _, server := range program.signalHandlers(ctx, signal) {
		_ = server.Wait(ctx)
		server.Close()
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

// signalHandlers signals and returns the nearest descendants of p that have a handler. It suspends their ancestors, so that no
// script goes on with its next command. Other processes keep running, because they may carry a server's output.
func (p *process) signalHandlers(ctx context.Context, signal unix.Signal) (signaled []*process) {
	children := p.childIDs()
	if len(children) > 0 {
		_ = p.Signal(unix.SIGSTOP)
	}
	for _, pid := range children {
		child, _ := p.openChild(pid)
		switch {
		case child == nil:
		case ctx.Err() != nil:
			child.Close()
		case child.disposition(signal) == handled:
			_ = child.Signal(signal)
			signaled = append(signaled, child)
		default:
			signaled = append(signaled, child.signalHandlers(ctx, signal)...)
			child.Close()
		}
	}
	return signaled
}

// terminatedBy returns the signal for which terminate was called in a container's last run, or 0.
func (r *Runtime) terminatedBy(name string) unix.Signal {
	text, _ := os.ReadFile(r.path(name, terminatedFile))
	return parseSignal(string(text))
}

// finishTermination kills a container whose program an earlier daemon has left suspended in terminate.
func (r *Runtime) finishTermination(ctx context.Context, name string, init *process) {
	if r.terminatedBy(name) != 0 && wait.Sleep(ctx, stopGrace) {
		_ = init.Signal(unix.SIGKILL)
	}
}

// DescribeStop names the process for which Stop waits, and its signal. The result is empty if the container does not run.
func (r *Runtime) DescribeStop(name string) string {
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
	return fmt.Sprintf("%q has not exited after %s", strings.TrimSpace(string(program.read("comm"))), signalName(now.Spec.haltSignal(program)))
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
