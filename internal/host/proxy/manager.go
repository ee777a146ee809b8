// Package proxy runs the proxy devices of this host's containers, each as a relay process or as DNAT rules.
//
// Neither needs the daemon. Each device has a record, from which the next daemon adopts it without the replicated
// store. A device lives as long as one run of its container.
//
// The package knows containers only by the PID of their init.
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/host/network"
)

// stepTimeout bounds the start, the repair and the removal of one device.
const stepTimeout = 30 * time.Second

// NAT manages the rules of devices in NAT mode; *network.Manager implements it.
type NAT interface {
	CheckProxyNAT() error
	SetProxyNAT(ctx context.Context, container, device string, rule network.DNAT) (dynamic bool, err error)
	RemoveProxyNAT(ctx context.Context, container, device string) error
	ServerAt(protocol string, endpoint netip.AddrPort) (bridge string)
}

// Config configures a Manager.
type Config struct {
	// Dir has the records. LogDir has a directory for each container that has run, whose owner removes it with the logs.
	Dir, LogDir string
	// InitPID returns the PID of a container's init; 0 if it is not running.
	InitPID func(container string) (int, error)
	NAT     NAT
	Log     *slog.Logger
}

// A Manager manages the proxy devices of one host. It is safe for concurrent use.
type Manager struct {
	cfg      Config
	adoption sync.Once
	locks    lock.Mutex // by container

	mu sync.Mutex
	// proxies has the devices by container and name. An entry claims its host ports.
	proxies     map[string]map[string]*proxy
	ctx         context.Context // ends with Run
	cancel      context.CancelFunc
	supervisors sync.WaitGroup
}

// A proxy is a started device. Its container, name and Device are constant; the container's lock guards the rest.
type proxy struct {
	container, name string
	record
	init, relay *process
	// dir is the directory of the socket file.
	dir *os.File
	// dynamic is true if the rules follow an address that may change.
	dynamic bool
	// unsupervise stops the supervisor, and wake makes it reconsider when to check the device.
	unsupervise context.CancelFunc
	wake        chan struct{}
}

// New returns a Manager.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg, proxies: map[string]map[string]*proxy{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Run adopts the devices of an earlier daemon, and supervises all devices until ctx ends. They keep working afterwards.
func (m *Manager) Run(ctx context.Context) {
	m.adoption.Do(m.adopt)
	<-ctx.Done()
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	m.supervisors.Wait()
	m.stopExited(context.WithoutCancel(ctx))
}

// stopExited removes the devices whose container has exited, as in a shutdown that their supervisors did not outlast.
func (m *Manager) stopExited(ctx context.Context) {
	m.mu.Lock()
	containers := slices.Collect(maps.Keys(m.proxies))
	m.mu.Unlock()
	for _, container := range containers {
		unlock := m.locks.Lock(container)
		for _, p := range m.proxiesOf(container) {
			if p.init.running() {
				continue
			}
			if err := m.stop(ctx, p); err != nil {
				m.cfg.Log.Warn("cannot remove a proxy device; the next daemon retries", "container", container, "err", err)
			}
		}
		unlock()
	}
}

// Check fails if a host port of one of a container's new or changed devices is taken, or if NAT is unavailable. It changes nothing.
func (m *Manager) Check(container string, devices map[string]Device, selected func(device string) bool) error {
	m.adoption.Do(m.adopt)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if !selected(name) {
			continue
		}
		err := m.checkPorts(container, name, devices)
		if err == nil && devices[name].usesRules() {
			err = m.cfg.NAT.CheckProxyNAT()
		}
		if err != nil {
			return errStart(name, err)
		}
	}
	return nil
}

// Apply gives a running container exactly these devices, and leaves unchanged ones running.
//
// It returns the first failure of a required device, after which the caller applies the previous devices or calls
// Remove. Other failures are added to missing. Those devices keep their previous state, as do the ones that are in
// missing already.
func (m *Manager) Apply(
	ctx context.Context, container string, devices map[string]Device, required func(device string) bool, missing map[string]error,
) error {
	m.adoption.Do(m.adopt)
	defer m.locks.Lock(container)()
	fail := func(name string, err error) error {
		if err == nil {
			return nil
		}
		err = errStart(name, err)
		if required(name) {
			return err
		}
		missing[name] = err
		return nil
	}
	names, before := slices.Sorted(maps.Keys(devices)), m.proxiesOf(container)
	for _, name := range names {
		if err := fail(name, m.checkPorts(container, name, devices)); err != nil {
			return err
		}
	}
	// All stops precede the starts, so that a port can pass from one device to another.
	for name, p := range before {
		if !p.init.running() || missing[name] == nil && !reflect.DeepEqual(p.Device, devices[name]) {
			if err := m.stop(ctx, p); err != nil {
				return err
			}
		}
	}
	kept := m.proxiesOf(container)
	for _, name := range names {
		var err error
		if p := kept[name]; p != nil {
			err = m.repair(ctx, p)
			wait.Notify(p.wake) // the supervisor must learn of the repair
		} else if missing[name] == nil {
			if err = m.start(ctx, container, name, devices[name]); err != nil && before[name] != nil {
				_ = m.start(ctx, container, name, before[name].Device) // the first error is the cause
			}
		}
		if err := fail(name, err); err != nil {
			return err
		}
	}
	return nil
}

func errStart(device string, err error) error {
	return fmt.Errorf("Failed to start device %q: Error occurred when starting proxy device: %w", device, err) //nolint // text of the protocol
}

// Remove stops all devices of a container. It is idempotent.
func (m *Manager) Remove(ctx context.Context, container string) (err error) {
	m.adoption.Do(m.adopt)
	defer m.locks.Lock(container)()
	for _, p := range m.proxiesOf(container) {
		err = errors.Join(err, m.stop(ctx, p))
	}
	return err
}

func (m *Manager) proxiesOf(container string) map[string]*proxy {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.proxies[container])
}

// checkPorts fails if a host port of a device is taken once its container has these devices.
func (m *Manager) checkPorts(container, name string, devices map[string]Device) error {
	d, own := devices[name], m.proxiesOf(container)
	if d.InInstance || d.Listen.Network == "unix" || own[name] != nil && reflect.DeepEqual(own[name].Device, d) {
		return nil
	}
	for other, p := range own {
		if _, found := d.CommonPort(p.Device); found && !reflect.DeepEqual(p.Device, devices[other]) {
			return nil // that device will stop first, and until then a probe would fail
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock() // concurrent probes would see each other
	if err := m.checkClaims(d); err != nil {
		return err
	}
	return m.probe(d)
}

// checkClaims fails if another device has one of the ports. Rules bind no socket, so the kernel cannot tell. The caller holds mu.
func (m *Manager) checkClaims(d Device) error {
	for _, proxies := range m.proxies {
		for _, other := range proxies {
			if port, found := d.CommonPort(other.Device); found {
				return api.Errorf(api.BadRequest,
					"Failed to listen on %s: address already in use by another proxy device", netip.AddrPortFrom(d.Listen.IP, port)).
					WithHint("choose another address or port or, in a cluster, another member with --target")
			}
		}
	}
	return nil
}

// add enters a device into the table. The caller holds mu.
func (m *Manager) add(p *proxy) {
	if m.proxies[p.container] == nil {
		m.proxies[p.container] = map[string]*proxy{}
	}
	m.proxies[p.container][p.name] = p
}

// start starts a device, or changes nothing. The caller holds the container's lock.
func (m *Manager) start(ctx context.Context, container, name string, d Device) error {
	init, err := m.openInit(container)
	if err != nil {
		return err
	}
	p := &proxy{container: container, name: name, record: record{Device: d, Init: init.pid}, init: init}
	m.mu.Lock()
	if err = m.checkClaims(d); err == nil && d.usesRules() {
		err = m.probe(d)
	}
	if err == nil {
		m.add(p)
	}
	m.mu.Unlock()
	if err != nil {
		init.close()
		return err
	}
	if err = m.writeRecord(p); err == nil {
		err = m.repair(ctx, p)
	}
	if err != nil {
		return errors.Join(err, m.stop(context.WithoutCancel(ctx), p))
	}
	m.supervise(p, false)
	return nil
}

// openInit returns the init of a running container.
func (m *Manager) openInit(container string) (*process, error) {
	pid, err := m.cfg.InitPID(container)
	if err != nil || pid == 0 {
		return nil, cmp.Or(err, errNotRunning)
	}
	init, err := openProcess(pid)
	if err != nil {
		return nil, err
	}
	if again, err := m.cfg.InitPID(container); err != nil || again != pid { // the PID may have been reused
		init.close()
		return nil, cmp.Or(err, errNotRunning)
	}
	return init, nil
}

// repair sets the rules of a device, or starts its relay if that is not running. The caller holds the container's lock.
func (m *Manager) repair(ctx context.Context, p *proxy) (err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if d := p.Device; d.NAT {
		p.dynamic, err = m.cfg.NAT.SetProxyNAT(ctx, p.container, p.name, network.DNAT{
			Protocol: d.Listen.Network, Listen: d.Listen.IP, ListenPorts: d.Listen.Ports, Target: d.Connect.IP, TargetPorts: d.Connect.Ports,
		})
		if err != nil || d.usesRules() {
			return err
		}
	}
	if p.relay.running() {
		return nil
	}
	if err := m.stopRelay(ctx, p); err != nil {
		return err
	}
	if err := m.startRelay(ctx, p); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
		defer cancel()
		return errors.Join(err, m.stopRelay(ctx, p))
	}
	return nil
}

// stop removes a device, and its record last. It can be repeated after an error. The caller holds the container's lock.
func (m *Manager) stop(ctx context.Context, p *proxy) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := m.stopRelay(ctx, p)
	if err == nil && p.Device.usesRules() {
		err = m.cfg.NAT.RemoveProxyNAT(ctx, p.container, p.name)
	}
	if err == nil {
		err = m.removeRecord(p.container, p.name)
	}
	if err != nil {
		return fmt.Errorf("Failed to stop device %q: %w", p.name, err) //nolint // text of the protocol
	}
	if p.unsupervise != nil {
		p.unsupervise()
	}
	p.init.close()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.proxies[p.container], p.name)
	if len(m.proxies[p.container]) == 0 {
		delete(m.proxies, p.container)
	}
	return nil
}
