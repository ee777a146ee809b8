package runtime

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// terminalBuffer is more than the kernel buffers for a pseudo-terminal, in bytes.
const terminalBuffer = 128 << 10

// output is a command's stdout, stderr or terminal. It ends when the last writer closes it. If the command leaves a
// background process behind, it ends outputGrace after the command, once the kernel's buffer has been read: a slow reader
// still gets everything that the command itself wrote.
type output struct {
	file     *os.File
	draining bool
	left     int // bytes that may still be read while draining
}

// commandExited starts the grace period for background processes.
func (o *output) commandExited() { _ = o.file.SetReadDeadline(time.Now().Add(outputGrace)) }

func (o *output) Read(b []byte) (int, error) {
	n, err := o.file.Read(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		n, err = o.drain(b)
	}
	if errors.Is(err, unix.EIO) { // no process has the terminal any more
		err = io.EOF
	}
	return n, err
}

// drain reads without waiting, and no more than the buffer can have held when the command exited.
func (o *output) drain(b []byte) (n int, err error) {
	conn, err := o.file.SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := conn.Control(func(fd uintptr) {
		if !o.draining {
			o.draining, o.left = true, terminalBuffer
			if size, err := unix.FcntlInt(fd, unix.F_GETPIPE_SZ, 0); err == nil {
				o.left = size
			}
		}
		n, err = unix.Read(int(fd), b[:min(len(b), o.left)])
	})
	switch {
	case closed != nil:
		return 0, closed
	case n == 0 || errors.Is(err, unix.EAGAIN):
		return 0, io.EOF
	case err != nil:
		return 0, err
	}
	o.left -= n
	return n, nil
}

func (o *output) Close() error { return o.file.Close() }
