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

	"incusd/internal/wait"

	"golang.org/x/sys/unix"
)

const (
	// consolePollInterval is the maximum delay before console output is read.
	consolePollInterval = 10 * time.Millisecond
	// consoleLog is the file to which LXC writes the console output. It is rotated at 1 MB.
	consoleLog, rotatedConsoleLog = "console.log", "console.log.1"
)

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
// that blocks every other LXC command. So a Console reads the monitor's console log, which may skip output that is not
// read in time, and writes directly to the terminal. It leaves nothing behind if this process is killed.
type Console struct {
	terminal *os.File
	monitor  *process
	path     string // of the log
	closed   chan struct{}
	end      sync.Once

	mu  sync.Mutex
	log *os.File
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
	c := &Console{monitor: m, path: r.path(name, consoleLog), closed: make(chan struct{})}
	if err := c.open(); err != nil {
		c.Close()
		return nil, fmt.Errorf("open the console of container %s: %w", name, err)
	}
	return c, nil
}

func (c *Console) open() (err error) {
	if c.terminal, err = c.monitor.console(); err != nil {
		return err
	}
	if c.log, err = os.Open(c.path); err != nil {
		return err
	}
	_, err = c.log.Seek(0, io.SeekEnd)
	return err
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
		hasEnded := c.monitor.Exited() // what it wrote before is there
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
	for {
		n, err := c.log.Read(b)
		if n > 0 || !errors.Is(err, io.EOF) {
			return n, err
		}
		next, err := c.nextLog()
		if next == nil || err != nil {
			return 0, err
		}
		if n, _ := c.log.Read(b); n > 0 { // it came just before the end of this log
			next.Close()
			return n, nil
		}
		c.log.Close()
		c.log = next
	}
}

// nextLog opens the new log after a rotation; nil if there was none. A cleared log is read from its beginning.
func (c *Console) nextLog() (*os.File, error) {
	mine, err := c.log.Stat()
	if err != nil {
		return nil, err
	}
	now, err := os.Stat(c.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil // LXC makes it in a moment
	case err != nil:
		return nil, err
	case !os.SameFile(mine, now):
		return os.Open(c.path)
	}
	if at, err := c.log.Seek(0, io.SeekCurrent); err != nil || at <= now.Size() {
		return nil, err
	}
	_, err = c.log.Seek(0, io.SeekStart)
	return nil, err
}

// Write sends b as input. It blocks while the input buffer is full, until the container exits.
func (c *Console) Write(b []byte) (int, error) {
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
		err := withFD(c.terminal, func(fd int) (err error) {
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
func (c *Console) Resize(width, height int) error { return resize(c.terminal, width, height) }

// Close detaches from the console without signaling its processes.
func (c *Console) Close() error {
	c.end.Do(func() {
		close(c.closed)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.log.Close()
		c.terminal.Close()
		c.monitor.Close()
	})
	return nil
}

// FollowConsoleLog returns the ConsoleLog, and then the new output until the container exits.
func (r *Runtime) FollowConsoleLog(name string) (io.ReadCloser, error) {
	m, err := r.monitor(name)
	if err != nil {
		return nil, err
	}
	if m == nil {
		text, err := r.ConsoleLog(name)
		return io.NopCloser(bytes.NewReader(text)), err
	}
	c := &Console{monitor: m, path: r.path(name, consoleLog), closed: make(chan struct{})}
	c.log, err = os.Open(r.path(name, rotatedConsoleLog)) // Read goes on with the current log
	if errors.Is(err, fs.ErrNotExist) {
		c.log, err = os.Open(c.path)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// ConsoleLog returns the newest 2 MB of a container's console output: since its last start, or of all runs of an Application.
func (r *Runtime) ConsoleLog(name string) ([]byte, error) {
	var all []byte
	for _, file := range []string{rotatedConsoleLog, consoleLog} {
		b, err := os.ReadFile(r.path(name, file))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		all = append(all, b...)
	}
	return all, nil
}

// ClearConsoleLog clears the console log. It fails with fs.ErrNotExist if there is no log.
func (r *Runtime) ClearConsoleLog(name string) error {
	if err := os.Remove(r.path(name, rotatedConsoleLog)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	m, err := r.monitor(name)
	if err != nil {
		return err
	}
	if m == nil {
		return os.Remove(r.path(name, consoleLog))
	}
	defer m.Close()
	return os.Truncate(r.path(name, consoleLog), 0) // LXC has it open
}
