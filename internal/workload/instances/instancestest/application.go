package instancestest

import (
	"bytes"
	"context"
	"io"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/host/runtime/consolelog"
)

// SetNetwork records the IP configuration in the Spec of an application container.
func (m *Host) SetNetwork(_ context.Context, name string, n runtime.Network) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok && c.spec.Application != nil {
		next := *c.spec.Application
		next.Network = n
		c.spec.Application = &next
	}
	return nil
}

// LastExit reports the code 137 for a container that was killed, and otherwise 0.
func (m *Host) LastExit(name string) (exit runtime.Exit, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, ok := m.containers[name]
	if !ok || c.status != api.Stopped {
		return exit, false
	}
	if c.end.Killed {
		exit.Code = 137
	}
	exit.At = time.Now().UTC()
	return exit, true
}

// FollowConsoleLog returns only the log so far.
func (m *Host) FollowConsoleLog(name string, lines int) (io.ReadCloser, error) {
	text, err := m.ConsoleLog(name)
	return io.NopCloser(bytes.NewReader(consolelog.Tail(text, lines))), err
}

// DescribeStop has the same answer for every container.
func (*Host) DescribeStop(string, bool) string { return `"init" has not exited after SIGPWR` }

// Signal does nothing, because the containers have no processes.
func (*Host) Signal(string, syscall.Signal) error { return nil }

// PluggedHost returns the entry that Plug has recorded.
func (m *Host) PluggedHost(container, device string) (h network.Host, ok bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, ok := m.nics[container+"/"+device]
	return n.Settings.Host, ok, nil
}
