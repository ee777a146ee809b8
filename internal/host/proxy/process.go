package proxy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// A process is a handle of a relay or of a container's init that is safe against PID reuse.
type process struct {
	pid   int
	pidfd *os.File
	// exited is closed when the process has exited, and has been reaped if it is a child.
	exited chan struct{}
}

// openProcess fails with unix.ESRCH if there is no such process.
func openProcess(pid int) (*process, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &process{pid: pid, pidfd: os.NewFile(uintptr(fd), "pidfd"), exited: make(chan struct{})}
	raw, err := p.pidfd.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, p.pidfd.Close())
	}
	go func() { // ends with close
		if raw.Read(isReadable) == nil {
			_ = raw.Control(func(fd uintptr) {
				_ = unix.Waitid(unix.P_PIDFD, int(fd), new(unix.Siginfo), unix.WEXITED|unix.WNOHANG, nil)
			})
			close(p.exited)
		}
	}()
	return p, nil
}

func isReadable(fd uintptr) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		if !errors.Is(err, unix.EINTR) {
			return n == 1
		}
	}
}

// control calls do with the pidfd, unless the handle is closed.
func (p *process) control(do func(fd uintptr)) {
	if raw, err := p.pidfd.SyscallConn(); err == nil {
		_ = raw.Control(do)
	}
}

// running reports whether the process has not exited. A nil process has.
func (p *process) running() (running bool) {
	if p != nil {
		p.control(func(fd uintptr) { running = !isReadable(fd) })
	}
	return running
}

// kill kills the process and waits for it to exit.
func (p *process) kill(ctx context.Context) error {
	p.control(func(fd uintptr) { _ = unix.PidfdSendSignal(int(fd), unix.SIGKILL, nil, 0) }) // fails if it has exited
	select {
	case <-p.exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("kill process %d: %w", p.pid, ctx.Err())
	}
}

func (p *process) close() {
	if p != nil {
		p.pidfd.Close()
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
			r.err = errNotRunning
			init.control(func(fd uintptr) { r.err = os.NewSyscallError("setns", unix.Setns(int(fd), unix.CLONE_NEWNET)) })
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
