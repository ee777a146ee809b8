package proxy

import (
	"context"
	"time"
)

const (
	// checkInterval is the time between two checks of a device that needs polling, and between two restarts of a relay.
	checkInterval = time.Second
	// bootTime is how long the socket file in a container is watched. A booting init may mount over its directory, as
	// systemd does with /run and /tmp.
	bootTime = 2 * time.Minute
)

// adopt takes over the recorded devices, and removes those whose container has exited.
func (m *Manager) adopt() {
	for _, p := range m.readRecords() {
		ctx, cancel := context.WithTimeout(m.ctx, stepTimeout)
		if init, err := m.openInit(p.container); err == nil && init.pid == p.Init {
			p.init = init
		} else {
			init.close()
		}
		m.adoptRelay(ctx, p)
		m.mu.Lock()
		m.add(p)
		m.mu.Unlock()
		unlock := m.locks.Lock(p.container)
		// The ports of an exited container must be free before any other container starts.
		if p.init != nil || m.stop(ctx, p) != nil {
			m.supervise(p, true)
		}
		unlock()
		cancel()
	}
}

// supervise keeps a device working until it is stopped, and stops it when its container exits. The caller holds the
// container's lock.
func (m *Manager) supervise(p *proxy, adopted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(m.ctx)
	p.unsupervise = cancel
	p.wake = make(chan struct{}, 1)
	s := supervisor{Manager: m, proxy: p, started: time.Now()}
	m.supervisors.Go(func() { s.run(ctx, adopted) })
}

// A supervisor is the goroutine that watches one device.
type supervisor struct {
	*Manager
	proxy   *proxy
	started time.Time
	// failure is the last error, so that it is logged once.
	failure string
}

func (s *supervisor) run(ctx context.Context, due bool) {
	p := s.proxy
	for {
		unlock, err := s.locks.LockContext(ctx, p.container)
		if err != nil {
			return
		}
		if due && ctx.Err() == nil {
			s.check(ctx)
		}
		var initExited, relayExited <-chan struct{}
		var poll <-chan time.Time
		if p.init != nil && s.failure == "" {
			initExited = p.init.exited
		}
		if p.relay != nil && s.failure == "" {
			relayExited = p.relay.exited
		}
		if s.failure != "" || p.dynamic || s.watchesSocket() || p.relay == nil && !p.Device.usesRules() {
			poll = time.After(checkInterval)
		}
		unlock()
		pause := time.After(checkInterval)
		select {
		case <-ctx.Done():
			return
		case <-initExited:
		case <-poll:
		case <-p.wake:
		case <-relayExited:
			select { // a relay that keeps crashing must not keep a CPU busy
			case <-pause:
			case <-initExited:
			case <-ctx.Done():
			}
		}
		due = true
	}
}

func (s *supervisor) watchesSocket() bool {
	return s.proxy.Device.InInstance && s.proxy.Device.Listen.IsFile() && time.Since(s.started) < bootTime
}

// check repairs the device, or stops it if its container has exited. The caller holds the container's lock.
func (s *supervisor) check(ctx context.Context) {
	p, err := s.proxy, error(nil)
	step, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if !p.init.running() {
		err = s.stop(step, p)
	} else {
		if p.relay != nil && !p.relay.running() {
			s.cfg.Log.Warn("relay of a proxy device exited; restarting it", "container", p.container, "device", p.name)
		} else if p.relay != nil && s.watchesSocket() && isHidden(step, p.Device.Listen.Path, p.init) {
			err = s.stopRelay(step, p)
		}
		if err == nil {
			err = s.repair(step, p)
		}
	}
	switch {
	case err == nil:
		s.failure = ""
	case ctx.Err() == nil && err.Error() != s.failure:
		s.failure = err.Error()
		s.cfg.Log.Warn("proxy device failed; retrying", "container", p.container, "device", p.name, "err", err)
	}
}
