package instancestest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"

	"incusd/api"
	"incusd/internal/host/runtime"
)

// Console returns a terminal that echoes its input and size changes. It closes on "bye", or when the container exits.
func (m *Host) Console(name string) (runtime.Terminal, error) {
	if state, err := m.State(name); err != nil || state.Status == api.Stopped {
		return nil, errors.Join(err, fmt.Errorf("%s does not run", name))
	}
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		typed := make([]byte, 1024)
		for {
			n, err := theirs.Read(typed)
			if err != nil || bytes.Contains(typed[:n], []byte("bye")) {
				return
			}
			m.appendConsole(name, typed[:n])
			if _, err := theirs.Write(typed[:n]); err != nil {
				return
			}
		}
	}()
	return terminal{ours}, nil
}

type terminal struct{ net.Conn }

// Resize echoes the size.
func (t terminal) Resize(width, height int) error {
	if width <= 0 || height <= 0 {
		return nil
	}
	_, err := fmt.Fprintf(t, "<%dx%d>", width, height)
	return err
}

func (m *Host) appendConsole(name string, text []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok {
		c.consoleLog = append(c.consoleLog, text...)
	}
}

func (m *Host) ConsoleLog(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.containers[name]; ok {
		return bytes.Clone(c.consoleLog), nil
	}
	return nil, nil
}

func (m *Host) ClearConsoleLog(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, ok := m.containers[name]
	if !ok || c.status == api.Stopped && c.consoleLog == nil {
		return fs.ErrNotExist
	}
	c.consoleLog = nil
	return nil
}

// Log reveals only whether the container has run.
func (m *Host) Log(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.containers[name]; ok {
		return []byte("it has run"), nil
	}
	return nil, nil
}
