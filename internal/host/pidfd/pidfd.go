// Package pidfd signals and awaits processes by handles that are safe against PID reuse. A process need not be a child.
package pidfd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Handle refers to one process until it is closed.
type Handle struct{ file *os.File }

// Open fails with unix.ESRCH if there is no such process.
func Open(pid int) (*Handle, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	return Adopt(fd), nil
}

// Adopt takes over a pidfd. Wait fails unless the pidfd is non-blocking.
func Adopt(fd int) *Handle { return &Handle{os.NewFile(uintptr(fd), "pidfd")} }

// File returns the pidfd, which a child may inherit. It is closed with the handle.
func (h *Handle) File() *os.File { return h.file }

// Close releases the handle, and makes a Wait in progress fail.
func (h *Handle) Close() { h.file.Close() }

// Control calls do with the pidfd, which cannot be closed meanwhile. It fails if the handle is closed.
func (h *Handle) Control(do func(fd int) error) error { return WithFD(h.file, do) }

// WithFD calls do with the descriptor of any file or socket, which cannot be closed meanwhile.
func WithFD(c syscall.Conn, do func(fd int) error) error {
	conn, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = conn.Control(func(fd uintptr) { failed = do(int(fd)) })
	return cmp.Or(err, failed)
}

// Signal sends a signal. It succeeds if the process has exited.
func (h *Handle) Signal(s unix.Signal) error {
	err := h.Control(func(fd int) error { return unix.PidfdSendSignal(fd, s, nil, 0) })
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

// Exited reports whether the process has exited, or the handle is closed.
func (h *Handle) Exited() bool {
	exited := true
	_ = h.Control(func(fd int) error {
		exited = isReadable(uintptr(fd))
		return nil
	})
	return exited
}

// Wait blocks until the process has exited or ctx ends. It occupies no thread, and does not reap a child. Calls must not overlap.
func (h *Handle) Wait(ctx context.Context) error {
	conn, err := h.file.SyscallConn()
	if err != nil {
		return err
	}
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		_ = h.file.SetReadDeadline(time.Unix(1, 0))
		close(interrupted)
	})
	err = conn.Read(isReadable)
	if !stop() { // the next call must not find the deadline
		<-interrupted
		_ = h.file.SetReadDeadline(time.Time{})
	}
	if err == nil {
		return nil
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("wait for a process: %w", err))
}

// isReadable reports whether the process of a pidfd has exited. A signal interrupts poll only if it has not.
func isReadable(fd uintptr) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err == nil && n == 1
}
