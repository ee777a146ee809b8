package instancestest

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/runtime"
)

// SetListening says whether a container accepts connections while it runs, on any port.
func (m *Host) SetListening(name string, listens bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	collect.Put(&m.listening, name, listens)
}

// Dial returns a connection if the container is listening. Its service reads everything, and sends nothing.
func (m *Host) Dial(_ context.Context, name string, _ netip.AddrPort) (net.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch c, ok := m.containers[name]; {
	case !ok || c.status != api.Running:
		return nil, runtime.ErrNotRunning
	case !m.listening[name]:
		return nil, errors.New("connection refused")
	}
	ours, theirs := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, theirs) }() // until ours is closed
	return ours, nil
}
