package clustertest

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/daemon"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// A Guard is the failover guard of a server, with fake fences. Like the process, it outlives the daemon, and each connection
// of a daemon replaces it.
type Guard struct {
	server *Server
	kernel *kernel

	mu        sync.Mutex
	running   *guard.Guard
	stop      func()
	connected bool
}

func newGuard(s *Server) *Guard {
	k := &kernel{server: s, booted: time.Now().Add(-time.Hour), fences: map[guard.Link]*fence{}, suspended: map[string]bool{}}
	return &Guard{server: s, kernel: k}
}

// Update implements failover.Guard.
func (g *Guard) Update(_ context.Context, u guard.Update) (guard.Report, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.connected && g.running == nil {
		g.connected = false
		return nil, errors.New("the guard has exited")
	}
	if !g.connected {
		g.kill()
		next := guard.New(guard.Config{
			Dir: daemon.Paths{Dir: g.server.dir}.Failover(), Host: g.kernel, Log: g.server.logger(),
			Dial: func(ctx context.Context, _, address string) (net.Conn, error) { return g.server.dial(ctx, address) },
		})
		ctx, cancel := context.WithCancel(context.Background())
		var run sync.WaitGroup
		run.Go(func() { next.Run(ctx) })
		g.running, g.connected, g.stop = next, true, func() {
			cancel()
			run.Wait()
		}
	}
	return g.running.Update(u)
}

// Disconnect implements failover.Guard.
func (g *Guard) Disconnect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.connected = false
	if g.running != nil && g.running.Idle() {
		g.kill()
	}
}

// Kill stops the guard, which a connected daemon notices at its next Update. The fences stay.
func (g *Guard) Kill() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.kill()
}

func (g *Guard) kill() {
	if g.running != nil {
		g.stop()
	}
	g.running = nil
}

// Runs reports whether the server has a guard.
func (g *Guard) Runs() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.running != nil
}

// SetUnsupported makes the kernel refuse fences with err, or accept them if it is nil.
func (g *Guard) SetUnsupported(err error) {
	g.kernel.mu.Lock()
	defer g.kernel.mu.Unlock()
	g.kernel.unsupported = err
}

// PowerCut stops the server's daemon, guard and containers at once.
func (s *Server) PowerCut() {
	s.Kill()
	s.Guard.Kill()
	s.Guard.Disconnect()
	s.Containers.PowerCut()
	s.Guard.kernel.mu.Lock()
	defer s.Guard.kernel.mu.Unlock()
	clear(s.Guard.kernel.fences)
	clear(s.Guard.kernel.suspended)
}

// OnNetwork reports whether a container on the server has an interface that passes packets, even if it is frozen.
func (s *Server) OnNetwork(container string) bool {
	if now, _ := s.Containers.State(container); now.Status == api.Stopped {
		return false
	}
	k := s.Guard.kernel
	links, _ := s.Containers.HostLinks(container)
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, index := range links {
		if f := k.fences[guard.Link{Name: name, Index: index}]; f == nil || k.Now() < f.deadline {
			return true
		}
	}
	return false
}

// kernel implements guard.Host.
type kernel struct {
	server *Server
	booted time.Time

	mu          sync.Mutex
	fences      map[guard.Link]*fence
	suspended   map[string]bool // by container
	unsupported error
}

type fence struct {
	kernel   *kernel
	deadline lease.Time
}

func (k *kernel) Now() lease.Time { return time.Since(k.booted) }

func (k *kernel) Check() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.unsupported
}

func (k *kernel) Fence(link guard.Link, deadline lease.Time) (guard.Fence, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fences[link] == nil {
		k.fences[link] = &fence{k, deadline}
	}
	return k.fences[link], nil
}

func (k *kernel) Unfence(link guard.Link) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.fences, link)
	return nil
}

func (k *kernel) Suspend(container string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.suspended[container] = k.server.Containers.Freeze(context.Background(), container) == nil
	return nil
}

func (k *kernel) Resume(container string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.suspended[container] {
		_ = k.server.Containers.Unfreeze(context.Background(), container) // fails if it has stopped
	}
	delete(k.suspended, container)
	return nil
}

func (k *kernel) SetLifetime(netip.Addr, time.Duration, bool) error { return nil }

func (f *fence) Deadline() (lease.Time, error) {
	f.kernel.mu.Lock()
	defer f.kernel.mu.Unlock()
	return f.deadline, nil
}

func (f *fence) SetDeadline(deadline lease.Time) error {
	f.kernel.mu.Lock()
	defer f.kernel.mu.Unlock()
	f.deadline = deadline
	return nil
}

func (f *fence) Close() error { return nil }
