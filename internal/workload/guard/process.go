package guard

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/state/lease"
)

const (
	// startTimeout is answerTimeout for a new guard.
	startTimeout = 15 * time.Second
	// maxLog is the size in bytes beyond which a new guard begins a new log.
	maxLog = 1 << 20
)

// answerTimeout is how long a guard may take for an Update before it is replaced. That must fit into the shortest lease.
func answerTimeout(shortest lease.Timeout) time.Duration {
	return lease.Shorter(shortest, lease.DefaultTimeout).Term() / 3
}

// A Process is the daemon's handle of its guard. It starts a guard on demand, which replaces that of an earlier daemon, or
// one that has hung. It is not safe for concurrent use.
type Process struct {
	// Dir is the guard's directory, which must exist, and Containers that of the runtime.
	Dir, Containers string

	control *os.File
	reports *json.Decoder
}

// Update calls Guard.Update in the guard process. After an error it may or may not have taken effect.
func (p *Process) Update(ctx context.Context, u Update) (report Report, err error) {
	timeout := answerTimeout(u.Shortest)
	if p.control == nil {
		if err := p.start(); err != nil {
			return nil, fmt.Errorf("start the failover guard: %w", err)
		}
		timeout = startTimeout
	}
	control := p.control
	_ = control.SetDeadline(time.Now().Add(timeout)) // the socket is pollable
	defer context.AfterFunc(ctx, func() { _ = control.SetDeadline(time.Now()) })()
	if err = json.NewEncoder(control).Encode(u); err == nil {
		err = p.reports.Decode(&report)
	}
	if err != nil {
		p.Disconnect()
		return nil, fmt.Errorf("the failover guard does not answer (see %s): %w", p.logPath(), err)
	}
	return report, nil
}

// Disconnect leaves the guard on its own. It exits when it has no leases.
func (p *Process) Disconnect() {
	if p.control != nil {
		p.control.Close()
		p.control, p.reports = nil, nil
	}
}

func (p *Process) logPath() string { return filepath.Join(p.Dir, "guard.log") }

func (p *Process) start() error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	_ = unix.SetNonblock(pair[0], true) // for deadlines
	control, theirs := os.NewFile(uintptr(pair[0]), "control"), os.NewFile(uintptr(pair[1]), "control")
	defer theirs.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{"incusd", Command, p.Dir, p.Containers}, Env: []string{},
		ExtraFiles: []*os.File{theirs}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if info, err := os.Stat(p.logPath()); err == nil && info.Size() > maxLog {
		flags |= os.O_TRUNC
	}
	if log, err := os.OpenFile(p.logPath(), flags, 0o600); err == nil { // a guard also works on a full disk
		defer log.Close()
		cmd.Stderr = log
	}
	if err := cmd.Start(); err != nil {
		control.Close()
		return err
	}
	go func() { _ = cmd.Wait() }() // reaps a guard that exits before this daemon
	p.control, p.reports = control, json.NewDecoder(control)
	return nil
}
