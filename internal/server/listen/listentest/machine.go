// Package listentest has addresses to listen on that do not really exist. It is for tests only.
package listentest

import (
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"

	"incusd/internal/config"
)

// A Machine has the addresses of one machine. As in the kernel, a wildcard and a single address cannot be open on the
// same port.
type Machine struct {
	mu   sync.Mutex
	used map[string]bool
}

type listener struct {
	machine *Machine
	address string
	closed  chan struct{}
	once    sync.Once
}

// NewMachine returns a machine on which nobody listens yet.
func NewMachine() *Machine { return &Machine{used: make(map[string]bool)} }

// Listen implements listen.Func.
func (m *Machine) Listen(_, address string) (net.Listener, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for used := range m.used {
		if config.Covers(used, address) || config.Covers(address, used) {
			return nil, syscall.EADDRINUSE
		}
	}
	m.used[address] = true
	return &listener{machine: m, address: address, closed: make(chan struct{})}, nil
}

// Addresses returns the addresses that are open, sorted.
func (m *Machine) Addresses() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.used))
}

func (l *listener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	l.once.Do(func() {
		l.machine.mu.Lock()
		delete(l.machine.used, l.address)
		l.machine.mu.Unlock()
		close(l.closed)
	})
	return nil
}

func (l *listener) Addr() net.Addr { return &net.TCPAddr{} }
