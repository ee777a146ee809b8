package proxy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"

	"incusd/internal/host/pidfd"
)

// A process is a relay or a container's init.
type process struct {
	pid    int
	handle *pidfd.Handle
	// exited is closed when the process has exited, and has been reaped if it is a child.
	exited chan struct{}
}

// openProcess fails with unix.ESRCH if there is no such process.
func openProcess(pid int) (*process, error) {
	handle, err := pidfd.Open(pid)
	if err != nil {
		return nil, err
	}
	p := &process{pid: pid, handle: handle, exited: make(chan struct{})}
	go func() { // ends with close
		if handle.Wait(context.Background()) == nil {
			_ = handle.Control(func(fd int) error {
				return unix.Waitid(unix.P_PIDFD, fd, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG, nil)
			})
			close(p.exited)
		}
	}()
	return p, nil
}

// running reports whether the process has not exited. A nil process has.
func (p *process) running() bool { return p != nil && !p.handle.Exited() }

// kill kills the process and waits for it to exit.
func (p *process) kill(ctx context.Context) error {
	_ = p.handle.Signal(unix.SIGKILL) // the wait shows the result
	select {
	case <-p.exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("kill process %d: %w", p.pid, ctx.Err())
	}
}

func (p *process) close() {
	if p != nil {
		p.handle.Close()
	}
}

// open opens an entry of the process's directory in /proc.
func (p *process) open(name string, flags int) (*os.File, error) {
	file, err := os.OpenFile(fmt.Sprintf("/proc/%d/%s", p.pid, name), flags, 0)
	if !p.running() { // the PID may have been reused
		file.Close()
		return nil, errNotRunning
	}
	return file, err
}

var errNotRunning = errors.New("the container is not running")

// inNetworkOf runs do in the network namespace of init, or of the host if init is nil. do has a thread that is
// discarded afterwards, so it may change its root directory and credentials. ctx bounds only the wait, since a
// container's file system may hang; the garbage collector closes the files in an abandoned result.
func inNetworkOf[T any](ctx context.Context, init *process, do func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		var r result
		defer func() { done <- r }()
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // /proc/self reflects the main thread, so another one does the work
			defer runtime.UnlockOSThread()
			r.value, r.err = inNetworkOf(ctx, init, do)
			return
		}
		if init != nil {
			r.err = errNotRunning // if the handle is closed
			_ = init.handle.Control(func(fd int) error {
				r.err = os.NewSyscallError("setns", unix.Setns(fd, unix.CLONE_NEWNET))
				return nil
			})
		}
		if r.err == nil {
			r.value, r.err = do()
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}
