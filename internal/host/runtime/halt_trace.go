package runtime

import (
	"context"
	"fmt"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/internal/base/wait"
)

// Two kinds of programs remove their handler when they get the stop signal. One continues to shut down. The other has finished, and
// raises the signal again to die of it, as Node.js does by default. The kernel discards that signal for PID 1, so both keep running
// and look the same in /proc. Only a tracer sees the discarded signal.

// siTkill is the si_code of a signal from raise(3).
const siTkill = -6

// signalTraced sends PID 1 a signal for which it has a handler, and reports whether the process then tries to die of that signal.
// It blocks at most until the process exits or ctx ends. If the host forbids tracing, it only sends the signal.
func (p *process) signalTraced(ctx context.Context, signal unix.Signal) (raised bool, err error) {
	err = onOwnThread(context.WithoutCancel(ctx), func() error { // the exit of the thread ends the trace
		traceErr := unix.PtraceSeize(p.pid)
		if err := p.Signal(signal); err != nil {
			return err
		}
		if traceErr == nil && !p.Exited() {
			raised = p.awaitRaise(ctx, signal)
		}
		return nil
	})
	return raised, err
}

// awaitRaise delivers the signals of the traced main thread. It gives up at any unrelated signal except SIGCHLD, because a tracer
// delays signals, and changes the effect of faults and of SIGSTOP.
func (p *process) awaitRaise(ctx context.Context, signal unix.Signal) bool {
	for wait.Sleep(ctx, pollInterval) {
		var status unix.WaitStatus
		pid, err := unix.Wait4(p.pid, &status, unix.WNOHANG|unix.WALL, nil)
		switch received := status.StopSignal(); {
		case err != nil:
			return false
		case pid == 0: // nothing has happened
		case !status.Stopped(), status>>16 == unix.PTRACE_EVENT_STOP:
			return false
		case received != signal && received != unix.SIGCHLD:
			_, _, _ = unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_DETACH, uintptr(p.pid), 0, uintptr(received), 0, 0)
			return false
		case received == signal && p.expectsToDie(signal):
			return true
		default:
			_ = unix.PtraceCont(p.pid, int(received)) // it fails only after a kill, which Wait4 reports next
		}
	}
	return false
}

// expectsToDie reports whether the signal at which the traced process has stopped is meant to end it. A script that signals its
// process group with "kill 0" means its children, and may have more to do.
func (p *process) expectsToDie(signal unix.Signal) bool {
	status := string(p.read("status"))
	if status == "" || maskHas(status, "SigCgt", signal) || maskHas(status, "SigIgn", signal) {
		return false
	}
	var info unix.Siginfo
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GETSIGINFO, uintptr(p.pid), 0, uintptr(unsafe.Pointer(&info)), 0, 0)
	// The file has the last system call with its arguments, on those architectures that keep them until a signal is delivered.
	killedItself := strings.HasPrefix(string(p.read("syscall")), fmt.Sprintf("%d 0x1 ", unix.SYS_KILL))
	return errno == 0 && (info.Code == siTkill || killedItself)
}
