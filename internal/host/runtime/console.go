package runtime

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/host/pidfd"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"

	"golang.org/x/sys/unix"
)

// consolePollInterval is the maximum delay before console output is read.
const consolePollInterval = 10 * time.Millisecond

// maxPendingEcho bounds the echo, in bytes, for a client that types without reading.
const maxPendingEcho = 1 << 20

// Terminal is an interactive terminal.
type Terminal interface {
	io.ReadWriteCloser
	// Resize changes its size, in characters.
	Resize(width, height int) error
}

// Console is the system console of a running container, with its login prompt, for example. Reads return the output
// from now on, and io.EOF when the container has exited.
//
// It is not an LXC console client. LXC's monitor blocks until such a client reads, even if the client was killed, and
// that blocks every other LXC command. So a Console reads the console log, which may skip output that is not
// read in time, and writes directly to the terminal. It leaves nothing behind if this process is killed.
type Console struct {
	// terminal is the input pipe of an application without a terminal, and only then is there an editor.
	terminal     *os.File
	editor       *lineEditor
	monitor      *process
	logger       logger
	closed       chan struct{}
	flushed, end sync.Once

	mu  sync.Mutex
	log *consolelog.Follower
	// pending is read before the log.
	pending bytes.Buffer
}

// Console opens the console of a running container. Any number may be open at the same time.
func (r *Runtime) Console(name string) (Terminal, error) {
	m, err := r.monitor(name)
	if err != nil {
		return nil, err
	}
	if m == nil {
		return nil, fmt.Errorf("container %s is not running", name)
	}
	c, err := r.follow(name, m, 0)
	if err != nil {
		return nil, err
	}
	if now, _ := r.readRunning(name); now.Spec.Application != nil && now.Spec.Application.NoTerminal {
		c.editor = &lineEditor{}
		c.terminal, err = m.openPipe(inside.InputFD, unix.O_WRONLY)
	} else {
		c.terminal, err = m.console()
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("open the console of container %s: %w", name, err)
	}
	return c, nil
}

// follow returns a Console without input, whose output begins with the last lines of the log. It takes over the monitor's handle.
func (r *Runtime) follow(name string, monitor *process, lines int) (*Console, error) {
	text, log, err := consolelog.Follow(r.path(name))
	if err != nil {
		monitor.Close()
		return nil, fmt.Errorf("read the console log of container %s: %w", name, err)
	}
	c := &Console{monitor: monitor, logger: r.openLogger(name), log: log, closed: make(chan struct{})}
	c.pending.Write(consolelog.Tail(text, lines))
	return c, nil
}

// console returns the monitor p's end of the container's console, which is a terminal of the container's own.
func (p *process) console() (*os.File, error) {
	var hostPts unix.Stat_t
	if err := unix.Stat("/dev/pts", &hostPts); err != nil {
		return nil, err
	}
	dir := fmt.Sprintf("/proc/%d/fd", p.pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found *os.File
	lowest := 0
	for _, entry := range entries {
		target, _ := os.Readlink(filepath.Join(dir, entry.Name()))
		if filepath.Base(target) != "ptmx" {
			continue
		}
		theirs, err := strconv.Atoi(entry.Name())
		if err != nil {
			return nil, err
		}
		fd, err := p.copyOf(theirs)
		if err != nil {
			return nil, err
		}
		var stat unix.Stat_t
		number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
		// The others belong to LXC clients, or are additional terminals from raw.lxc.
		if err != nil || unix.Fstat(fd, &stat) != nil || stat.Dev == hostPts.Dev || found != nil && number > lowest {
			unix.Close(fd)
			continue
		}
		if found != nil {
			found.Close()
		}
		found = os.NewFile(uintptr(fd), "console")
		lowest = number
	}
	if found == nil {
		return nil, errors.New("the container has no console")
	}
	return found, nil
}

// copyOf duplicates a file descriptor of p into this process.
func (p *process) copyOf(theirs int) (fd int, err error) {
	err = p.Control(func(own int) (err error) {
		fd, err = unix.PidfdGetfd(own, theirs, 0)
		return err
	})
	return fd, err
}

// Read returns console output.
func (c *Console) Read(b []byte) (int, error) {
	for {
		hasEnded := c.monitor.Exited()
		if hasEnded {
			c.flushed.Do(c.logger.flush)
		}
		if n, err := c.readLog(b); n > 0 || err != nil {
			return n, err
		}
		if hasEnded {
			return 0, io.EOF
		}
		select {
		case <-c.closed:
		case <-time.After(consolePollInterval):
		}
	}
}

// readLog reads new data from the log; 0 bytes if there is none.
func (c *Console) readLog(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if wait.IsClosed(c.closed) {
		return 0, os.ErrClosed
	}
	if c.pending.Len() == 0 {
		n, err := c.log.Poll(b)
		if n == 0 || c.editor == nil {
			return n, err
		}
		c.pending.Write(bytes.ReplaceAll(b[:n], []byte("\n"), []byte("\r\n")))
	}
	return c.pending.Read(b)
}

// Write sends b as input. It blocks while the input buffer is full, until the container exits.
func (c *Console) Write(b []byte) (int, error) {
	if c.editor == nil {
		return c.send(b)
	}
	c.mu.Lock()
	input, echo := c.editor.edit(b)
	if c.pending.Len() < maxPendingEcho {
		c.pending.Write(echo)
	}
	c.mu.Unlock()
	if _, err := c.terminal.Write(input); err != nil { // Close interrupts it
		return 0, err
	}
	return len(b), nil
}

func (c *Console) send(b []byte) (int, error) {
	for n := range b {
		if err := c.waitWritable(); err != nil {
			return n, err
		}
		// Poll guarantees room for one byte only, and a blocked write cannot be interrupted.
		if _, err := c.terminal.Write(b[n : n+1]); err != nil {
			return n, err
		}
	}
	return len(b), nil
}

// waitWritable waits until the terminal accepts a byte.
func (c *Console) waitWritable() error {
	for {
		var ready int
		err := pidfd.WithFD(c.terminal, func(fd int) (err error) {
			ready, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 100)
			return err
		})
		if ready > 0 || err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
		if wait.IsClosed(c.closed) {
			return os.ErrClosed
		}
		if c.monitor.Exited() {
			return io.ErrClosedPipe
		}
	}
}

// Resize changes the size of the terminal, in characters.
func (c *Console) Resize(width, height int) error {
	if c.editor != nil {
		return nil
	}
	return resize(c.terminal, width, height)
}

// Close detaches from the console without signaling its processes.
func (c *Console) Close() error {
	c.end.Do(func() {
		close(c.closed)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.log.Close()
		c.logger.close()
		c.terminal.Close()
		c.monitor.Close()
	})
	return nil
}

// FollowConsoleLog returns the last lines of the ConsoleLog, or all if lines is negative, and then the new output until the
// container exits.
func (r *Runtime) FollowConsoleLog(name string, lines int) (io.ReadCloser, error) {
	m, err := r.monitor(name)
	if err != nil {
		return nil, err
	}
	if m == nil {
		text, err := r.ConsoleLog(name)
		return io.NopCloser(bytes.NewReader(consolelog.Tail(text, lines))), err
	}
	c, err := r.follow(name, m, lines)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// ConsoleLog returns the newest 2 MB of a container's console output: since its last start, or of all runs of an Application.
func (r *Runtime) ConsoleLog(name string) ([]byte, error) {
	if err := r.flushLog(name); err != nil {
		return nil, err
	}
	text, log, err := consolelog.Follow(r.path(name))
	if err == nil {
		log.Close()
	}
	return text, err
}

// ClearConsoleLog clears the console log. It fails with fs.ErrNotExist if there is no log.
func (r *Runtime) ClearConsoleLog(name string) error {
	if err := os.Remove(r.path(name, consolelog.Rotated)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	m, err := r.monitor(name)
	if err != nil {
		return err
	}
	if m == nil {
		return os.Remove(r.path(name, consolelog.Current))
	}
	defer m.Close()
	return os.Truncate(r.path(name, consolelog.Current), 0) // LXC has it open
}
