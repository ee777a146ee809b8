package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A member is one daemon process, with its own state directory.
type member struct {
	name string
	dir  string
	// address is host:port on the loopback network.
	address string
	// host is the network namespace of a member on a lan.
	host   namespace
	system *system
	cmd    *exec.Cmd
	// exited is closed when the process has exited.
	exited chan struct{}
	api    *restClient
}

// start runs the daemon and returns how long it took until it answered GET /1.0.
func (m *member) start(ctx context.Context) (time.Duration, error) {
	log, err := os.OpenFile(m.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer log.Close()
	cmd := exec.Command(m.system.daemon)
	if m.system.size > crowdedSize && slices.Index(m.system.running, m) >= databaseMembers {
		cmd = exec.Command("nice", m.system.daemon)
	}
	cmd.Env = m.env()
	cmd.Stdout, cmd.Stderr = log, log
	// A daemon must not outlive a killed benchmark, but must survive Ctrl-C, so that its containers can be deleted.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	started := time.Now()
	if err := m.system.start(cmd); err != nil {
		return 0, err
	}
	m.cmd, m.exited = cmd, make(chan struct{})
	go func() {
		defer close(m.exited)
		cmd.Wait() // most are killed, so the exit status is irrelevant
	}()
	err = m.firstAnswer(ctx)
	return time.Since(started), err
}

// firstAnswer waits until the daemon answers.
func (m *member) firstAnswer(ctx context.Context) error {
	return poll(ctx, 500*time.Microsecond, func() (bool, error) {
		select {
		case <-m.exited:
			return false, fmt.Errorf("%s exited during startup; its log is %s", m.name, m.logFile())
		default:
		}
		return m.api.get(ctx, "/1.0", nil) == nil, nil
	})
}

// incus runs the system's client against this member and returns its output.
func (m *member) incus(ctx context.Context, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, m.system.client, args...)
	cmd.Env = m.env()
	cmd.Stdin = strings.NewReader(stdin)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := m.system.start(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("%s: incus %s: %w: %s", m.name, strings.Join(args, " "), err, stderr.String())
	}
	return strings.TrimSpace(stdout.String()), nil
}

// env is the environment of the daemon and of the client.
func (m *member) env() []string {
	env := append(os.Environ(), "INCUS_DIR="+m.dir, "INCUS_CONF="+filepath.Join(m.dir, "client"), "INCUS_SOCKET=")
	if m.system.size > crowdedSize {
		env = append(env, "INCUS_ELECTION_TIMEOUT=1000")
	}
	return env
}

func (m *member) logFile() string { return filepath.Join(m.dir, "incusd.log") }

// kill sends SIGKILL and waits for the process to exit.
func (m *member) kill() {
	if m.cmd == nil {
		return
	}
	m.cmd.Process.Kill()
	<-m.exited
	m.api.forget()
	m.cmd = nil
}

// signal sends sig to the process; after SIGSTOP its connections stay open and silent.
func (m *member) signal(sig syscall.Signal) error { return m.cmd.Process.Signal(sig) }

// showLog copies the end of a daemon's log to w.
func showLog(w io.Writer, file string) {
	log, err := os.ReadFile(file)
	if err != nil {
		fmt.Fprintln(w, err)
		return
	}
	const end = 4 << 10
	fmt.Fprintf(w, "--- %s\n%s\n", file, log[max(0, len(log)-end):])
}

// poll calls done every interval until it returns true, fails, or ctx ends.
func poll(ctx context.Context, interval time.Duration, done func() (bool, error)) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}
