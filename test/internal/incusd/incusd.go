// Package incusd starts a daemon as a process, waits for it, and stops it. It needs no testing.T, so that the benchmark can use it.
package incusd

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"incusd/client"
	"incusd/internal/testenv/poll"
)

// A Process is one run of a daemon.
type Process struct {
	dir    string
	cmd    *exec.Cmd
	exited chan struct{}
	status error // valid once exited is closed
}

// Start runs cmd as the daemon of the state directory dir, which it creates, and appends the output to LogFile(dir). It does not
// wait for the daemon.
//
// cmd has the binary, the flags and any other environment. A prefix such as nice must execute the daemon in its own process.
// launch is (*exec.Cmd).Start, or a function that calls it in other namespaces.
func Start(dir string, cmd *exec.Cmd, launch func(*exec.Cmd) error) (*Process, error) {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(LogFile(dir), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Env = append(cmd.Environ(), "INCUS_DIR="+dir, "INCUS_SOCKET=")
	cmd.Stdout, cmd.Stderr = log, log
	if err := launch(cmd); err != nil {
		return nil, err
	}
	p := &Process{dir: dir, cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.status = cmd.Wait()
	}()
	return p, nil
}

// AwaitReady waits until the daemon has fully started. A member needs a quorum for that.
func (p *Process) AwaitReady(timeout time.Duration) error { return p.await(timeout, "/internal/ready") }

// AwaitAnswer waits until the daemon serves its API, with or without a quorum.
func (p *Process) AwaitAnswer(timeout time.Duration) error { return p.await(timeout, "/1.0") }

// await waits until a GET of path succeeds. It fails at once if the daemon exits.
func (p *Process) await(timeout time.Duration, path string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c := client.Unix(filepath.Join(p.dir, "unix.socket"), client.Options{})
	defer c.Close()
	var last error
	_ = poll.Until(timeout, poll.True(func() bool { // last has the result
		_, err := c.Query(ctx, http.MethodGet, path, nil, "")
		if err == nil || last == nil || ctx.Err() == nil { // the daemon's reason says more than the timeout
			last = err
		}
		return err == nil || p.HasExited()
	}))
	switch {
	case last == nil:
		return nil
	case p.HasExited():
		return fmt.Errorf("the daemon of %s has exited during its start: %v", p.dir, p.cmd.ProcessState)
	}
	return fmt.Errorf("GET %s from the daemon of %s, within %v: %w", path, p.dir, timeout, last)
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Signal sends a signal. It fails if the process has exited.
func (p *Process) Signal(signal syscall.Signal) error { return p.cmd.Process.Signal(signal) }

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// HasExited reports whether the process has exited.
func (p *Process) HasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Status blocks until the process has exited, and returns nil if it did so cleanly.
func (p *Process) Status() error {
	<-p.exited
	return p.status
}

// AwaitExit waits until the process has exited, with any status. After the timeout it kills the process, and fails.
func (p *Process) AwaitExit(timeout time.Duration) error {
	select {
	case <-p.exited:
		return nil
	case <-time.After(timeout):
		p.Kill()
		return fmt.Errorf("the daemon of %s has not exited within %v", p.dir, timeout)
	}
}

// Stop sends a signal unless the process has exited, and then is AwaitExit.
func (p *Process) Stop(signal syscall.Signal, timeout time.Duration) error {
	_ = p.Signal(signal)
	return p.AwaitExit(timeout)
}

// Kill sends SIGKILL unless the process has exited, and blocks until it has.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL)
	<-p.exited
}

// LogFile returns the log of all daemons that have run in a state directory. It is outside that directory, whose disk a test may fill.
func LogFile(dir string) string { return dir + ".log" }

// LogTail returns the end of a log file below a heading, for the report of a failure.
func LogTail(file string) string {
	log, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	const size = 8 << 10
	return fmt.Sprintf("--- the end of %s\n%s", file, log[max(0, len(log)-size):])
}
