package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/base/wait"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"
)

// All output of an application container goes into one pipe: the program writes to it, and LXC copies the console to it. The
// logger, a process on the host that outlives the daemon, copies the pipe to the log. LXC's monitor has both ends of the pipe, so
// the death of the logger only blocks the writers, once the pipe is full, until the daemon starts another logger.

const (
	// loggerFile, in a container's directory, is a FIFO without data. The logger is its only writer, so a read ends when the logger
	// does. Each run has a new one.
	loggerFile = "logger"
	// loggerRetry is the pause before a logger is replaced.
	loggerRetry = time.Second
	// flushTimeout is how long a reader waits for the last output of a container that has exited.
	flushTimeout = 10 * time.Second
)

// hasLogger reports whether a logger writes the container's log. LXC does so if raw.lxc configures the log.
func (s Spec) hasLogger() bool {
	return s.Application != nil && rawValue(s.Raw, "console.logfile")+rawValue(s.Raw, "console.size")+rawValue(s.Raw, "console.rotate") == ""
}

// reopen returns a new, non-blocking end of a pipe. Unlike a duplicate, it shares no flags with the container's end.
func reopen(pipe, access int) (*os.File, error) {
	fd, err := unix.Open(fmt.Sprint("/proc/self/fd/", pipe), access|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "pipe"), nil
}

// openPipe is reopen for a file descriptor of p.
func (p *process) openPipe(theirs, access int) (*os.File, error) {
	fd, err := p.copyOf(theirs)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	return reopen(fd, access)
}

// A logger is the read end of a loggerFile. Its file is nil if the container has no logger.
type logger struct{ fifo *os.File }

func (r *Runtime) openLogger(name string) logger {
	fifo, _ := os.OpenFile(r.path(name, loggerFile), os.O_RDONLY|unix.O_NONBLOCK, 0)
	return logger{fifo}
}

func (l logger) close() { l.fifo.Close() }

// wait blocks until the logger has exited, or l is closed.
func (l logger) wait() { _, _ = io.Copy(io.Discard, l.fifo) }

// flush waits until the log of a container that has exited is complete.
func (l logger) flush() {
	_ = l.fifo.SetReadDeadline(time.Now().Add(flushTimeout))
	l.wait()
}

// flushLog waits until the log is complete, unless the container runs.
func (r *Runtime) flushLog(name string) error {
	l := r.openLogger(name) // first, so that it cannot be that of a later run
	defer l.close()
	m, err := r.monitor(name)
	if m != nil {
		m.Close()
	} else if err == nil {
		l.flush()
	}
	return err
}

// startLogger starts the logger of a running container, unless it has one.
func (r *Runtime) startLogger(name string, monitor, init *process) error {
	defer r.loggers.Lock(name)()
	output, err := monitor.openPipe(inside.OutputFD, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer output.Close()
	path := r.path(name, loggerFile)
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	probe, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(probe)
	if _, err := unix.Read(probe, make([]byte, 1)); errors.Is(err, unix.EAGAIN) { // the FIFO has a writer
		return nil
	}
	alive, err := reopen(probe, unix.O_WRONLY)
	if err != nil {
		return err
	}
	defer alive.Close()
	cmd := &exec.Cmd{
		Path: r.self.path, Args: []string{"incusd", consolelog.Command, r.path(name)}, Env: []string{"GOMAXPROCS=1", "GOGC=10"}, Dir: "/",
		ExtraFiles: []*os.File{output, monitor.File(), init.File(), alive}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	started := r.openLogger(name)
	go func() {
		defer started.close()
		started.wait() // cmd.Wait would occupy a thread meanwhile
		_ = cmd.Wait()
	}()
	return nil
}

// superviseLogger replaces a container's logger whenever it dies, until ctx ends.
func (r *Runtime) superviseLogger(ctx context.Context, name string, monitor, init *process) {
	l := r.openLogger(name)
	if l.fifo == nil {
		return
	}
	defer l.close()
	defer context.AfterFunc(ctx, l.close)()
	for {
		l.wait()
		if !wait.Sleep(ctx, loggerRetry) || monitor.Exited() {
			return
		}
		err := r.startLogger(name, monitor, init)
		r.log.Warn("console logger died; restarting it", "container", name, "err", err)
	}
}
