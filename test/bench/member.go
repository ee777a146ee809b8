package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"incusd/test/internal/hookenv"
	"incusd/test/internal/incusd"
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
	// daemon is nil before the start, and after kill.
	daemon *incusd.Process
	api    *restClient
	// hooks is nil unless a rollout upgrades the member.
	hooks *hookenv.Env
}

// start runs the daemon and returns how long it took until it answered GET /1.0.
func (m *member) start(ctx context.Context) (time.Duration, error) {
	cmd := exec.Command(m.system.daemon)
	if m.system.size > crowdedSize && slices.Index(m.system.running, m) >= databaseMembers {
		cmd = exec.Command("nice", m.system.daemon)
	}
	if m.hooks != nil {
		command := m.hooks.Enter(m.hooks.Program())
		cmd = exec.Command(command[0], command[1:]...)
	}
	cmd.Env = m.env()
	// A daemon must not outlive a killed benchmark, but must survive Ctrl-C, so that its containers can be deleted.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	var started time.Time
	var err error
	m.daemon, err = incusd.Start(m.dir, cmd, func(cmd *exec.Cmd) error {
		started = time.Now()
		return m.system.start(cmd)
	})
	if err != nil {
		return 0, err
	}
	err = m.firstAnswer(ctx)
	return time.Since(started), err
}

// firstAnswer is AwaitAnswer with the precision that the measurement needs.
func (m *member) firstAnswer(ctx context.Context) error {
	return poll(ctx, 500*time.Microsecond, func() (bool, error) {
		if m.daemon.HasExited() {
			return false, fmt.Errorf("%s exited during startup; its log is %s", m.name, incusd.LogFile(m.dir))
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

// kill sends SIGKILL and waits for the process to exit.
func (m *member) kill() {
	if m.daemon == nil {
		return
	}
	m.daemon.Kill()
	m.api.forget()
	m.daemon = nil
}

// signal sends sig to the process; after SIGSTOP its connections stay open and silent.
func (m *member) signal(sig syscall.Signal) error { return m.daemon.Signal(sig) }

// poll calls done every interval until it returns true, fails, or ctx ends. The tests' poll.Until does not fit here: its pauses
// grow, whereas the interval is the precision of a measurement, and Ctrl-C must end a wait.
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
