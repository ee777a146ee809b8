package consolelog

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Command is the first argument with which this program runs Main. The second is the log's directory.
const Command = "console-logger"

// The file descriptors that Main inherits.
const (
	outputFD  = 3 + iota // the container's output, non-blocking
	monitorFD            // a pidfd of LXC's monitor
	initFD               // a pidfd of the container's PID 1
)

const (
	chunkSize = 32 << 10
	// maxPipeSize is the capacity that a container can give its pipe by default, in bytes.
	maxPipeSize = 1 << 20
)

// Main is the main function of the logger, which copies a container's output to its log until LXC's monitor exits. It returns the
// exit code.
//
// The logger then kills PID 1, which must not outlive a killed monitor. The parent-death signal cannot ensure that, because a
// program loses it when it changes its user.
func Main(dir string) int {
	if err := unix.PidfdSendSignal(monitorFD, 0, nil, 0); errors.Is(err, unix.EBADF) {
		fmt.Fprintln(os.Stderr, "Error: this command is internal to incusd")
		return 1
	}
	chunk := make([]byte, chunkSize)
	fds := []unix.PollFd{{Fd: monitorFD, Events: unix.POLLIN}, {Fd: outputFD, Events: unix.POLLIN}}
	var pace pacer
	for fds[0].Revents == 0 {
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return 1
		}
		n := copyChunk(dir, outputFD, chunk)
		if n == 0 { // the pipe has no writer left
			fds = fds[:1]
		}
		time.Sleep(pace.delay(time.Now(), n))
	}
	_ = unix.PidfdSendSignal(initFD, unix.SIGKILL, nil, 0) // normally it has exited first
	Drain(dir, outputFD)
	return 0
}

// Drain appends the content of a non-blocking pipe to the log in dir.
func Drain(dir string, pipe int) {
	chunk := make([]byte, chunkSize)
	for range maxPipeSize / chunkSize {
		if copyChunk(dir, pipe, chunk) <= 0 {
			return
		}
	}
}

// copyChunk returns the result of read(2).
func copyChunk(dir string, pipe int, chunk []byte) int {
	n, _ := unix.Read(pipe, chunk)
	if n > 0 {
		_ = Append(dir, chunk[:n]) // a full disk must not block the container
	}
	return n
}
