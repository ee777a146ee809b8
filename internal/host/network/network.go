package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/host/linkcache"
)

// A Network is the desired state of a managed network on this host.
type Network struct {
	// ID is a UUID that is never reused.
	ID, Project, Name, Type string
	// Config has the validated cluster-wide and member-specific keys.
	Config map[string]string
}

// Config configures a Manager.
type Config struct {
	// Dir is the state directory. Files of a network are in Dir/networks/NAME.
	Dir string
	// Owner returns the cluster's ID, which changes when the server joins a cluster. It distinguishes the interfaces of
	// this cluster from those of another daemon in the same network namespace.
	Owner func() string
	// OnHealthChange, if set, is called with the ID of a network that has become degraded or has recovered. The receiver
	// should call Start, which repairs what it can and returns the remaining problem. OnHealthChange must not block.
	OnHealthChange func(id string)
	// MACPattern, if set, returns the pattern for the MAC addresses of a project's bridges; see DeriveMAC.
	MACPattern func(project string) string
	// HasTenants, if set, reports whether tenants use the network with an ID. Start applies a change of the answer.
	HasTenants func(id string) bool
	// IsTenant, if set, reports whether a container is a tenant's.
	IsTenant func(container string) bool
	// ProjectOf, if set, returns the project of a container; "" if there is no such container.
	ProjectOf func(container string) string
	// ContainerPID returns the PID of a container's init process; 0 if it is not running. Overlays require it.
	ContainerPID func(container string) int
	// Peers, if set, returns the addresses whose routes a new subnet must not capture.
	Peers func(ctx context.Context) []Peer
	Log   *slog.Logger
}

// A Manager manages the networks in the network namespace of the process. It is safe for concurrent use: operations on
// one network are serialized, and different networks wait for each other only to change interfaces.
type Manager struct {
	cfg      Config
	networks lock.Mutex // by name
	nics     lock.Mutex // by container
	// links is held from the check for free interfaces and addresses until they are claimed.
	links    sync.Mutex
	firewall firewall
	acls     aclState
	aclLog   aclLog
	servers  servers
	left     orphans
	accepted sync.Map // by network ID: the last configuration that dnsmasq has accepted
	overlays sync.Map // by network ID: *overlay
	warned   sync.Map // missing tools that have been logged

	linkCache linkcache.Cache
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{
		cfg:      cfg,
		firewall: firewall{chains: map[chainID]chain{}},
		acls:     aclState{nics: map[string]NIC{}, disconnected: map[string]bool{}},
		aclLog:   aclLog{needed: make(chan struct{}), packets: map[string][]*LoggedPacket{}},
	}
}

// Close stops the processes of all networks, including those left by an earlier daemon. Interfaces stay, and Start
// restarts the processes. See also Detach.
func (m *Manager) Close() error {
	m.linkCache.Reset()
	m.servers.stopAll(func(*server) bool { return false })
	return m.stopOrphans()
}

// LinkCache returns the cache of the host's interfaces, for other periodic checks.
func (m *Manager) LinkCache() *linkcache.Cache { return &m.linkCache }

// FillIn returns config with the values that are chosen once and then stored, such as the subnets of a bridge.
func (m *Manager) FillIn(kind string, config map[string]string) (map[string]string, error) {
	return driverFor(kind).fillIn(maps.Clone(config))
}

// Check reports why Create would fail, without changing anything. It fails with api.ConfigInvalid, or with api.Conflict
// if another interface has the network's name or one of its addresses, or if CheckSubnets does.
func (m *Manager) Check(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = normalized(n)
	m.links.Lock()
	err := m.checkChange(Network{}, n)
	m.links.Unlock()
	if err != nil {
		return explain(err)
	}
	return m.checkEffects(ctx, Network{}, n)
}

// checkEffects rejects a change that would capture a route, or that the network's services would not accept.
func (m *Manager) checkEffects(ctx context.Context, before, next Network) error {
	if err := m.checkPeers(ctx, before, next); err != nil {
		return err
	}
	return explain(next.driver().checkServices(ctx, m, before, next))
}

// checkChange rejects a change of interfaces from before to next; before is zero for a new network. Start skips the
// check for conflicts, since a degraded network is better than none. The caller holds links.
func (m *Manager) checkChange(before, next Network) error {
	if err := next.driver().checkLinks(m, next, before.Name); err != nil {
		return err
	}
	return next.driver().checkConflicts(m, before, next)
}

// Create creates and starts the network. It rolls back on failure.
func (m *Manager) Create(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = normalized(n)
	d := n.driver()
	if err := m.checkEffects(ctx, Network{}, n); err != nil {
		return err
	}
	missing, begun, err := m.createLinks(n)
	if err == nil {
		err = d.setRules(ctx, m, n)
	}
	if err == nil {
		err = d.startServices(ctx, m, n)
	}
	switch {
	case err != nil && begun:
		return explain(withCleanup(err, m.remove(context.WithoutCancel(ctx), n)))
	case err != nil:
		return explain(err)
	}
	m.reportDegraded(n, missing)
	return nil
}

// createLinks creates the interfaces of a new network. begun is false if nothing was changed.
func (m *Manager) createLinks(n Network) (missing []string, begun bool, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if err := m.checkChange(Network{}, n); err != nil {
		return nil, false, err
	}
	missing, err = n.driver().setUpLinks(m, n)
	return missing, true, err
}

// withCleanup adds the error of a failed cleanup, if any, to the error that caused the cleanup.
func withCleanup(cause, cleanup error) error {
	if cleanup == nil {
		return cause
	}
	return fmt.Errorf("%w (cleanup also failed: %w)", cause, cleanup)
}

// A DegradedError is the error of a network that is usable, but lacks a configured feature.
type DegradedError struct{ Reason error }

func (e DegradedError) Error() string { return e.Reason.Error() }
func (e DegradedError) Unwrap() error { return e.Reason }

// Start reconciles an existing network, after a restart of the daemon or the host, or after Config.OnHealthChange. It is
// idempotent. It fails with a DegradedError if DHCP, DNS or an overlay's tunnel do not work, external interfaces are
// missing, or a DHCP range or route cannot take effect.
func (m *Manager) Start(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = normalized(n)
	d := n.driver()
	missing, err := m.restoreLinks(n)
	if err == nil {
		err = d.setRules(ctx, m, n)
	}
	if err != nil {
		return explain(err)
	}
	if err := d.startServices(ctx, m, n); err != nil {
		return DegradedError{explain(err)}
	}
	if len(missing) > 0 {
		return DegradedError{api.Errorf(api.Unavailable, "External interface %q does not exist yet", strings.Join(missing, ", ")).
			WithHint("the bridge works without it, and attaches it when it appears")}
	}
	if err := d.checkEffective(n); err != nil {
		return DegradedError{err}
	}
	return nil
}

func (m *Manager) restoreLinks(n Network) (missing []string, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if err := n.driver().checkLinks(m, n, n.Name); err != nil {
		return nil, err
	}
	return n.driver().setUpLinks(m, n)
}

// reportDegraded calls Config.OnHealthChange if Start would find the network degraded.
func (m *Manager) reportDegraded(n Network, missing []string) {
	if len(missing) > 0 {
		m.cfg.Log.Warn("external interfaces are missing; attaching them when they appear", "network", n.Name, "interfaces", missing)
	}
	if len(missing) > 0 || n.driver().checkEffective(n) != nil {
		m.healthChanged(n.ID)
	}
}

func (m *Manager) healthChanged(id string) {
	if m.cfg.OnHealthChange != nil {
		m.cfg.OnHealthChange(id)
	}
}

// normalized returns the network with its configuration in canonical form.
func normalized(n Network) Network {
	n.Config = Normalize(n.Type, n.Config)
	return n
}

// Delete removes the network, even a partly created one. It is idempotent.
func (m *Manager) Delete(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	return explain(m.remove(ctx, normalized(n)))
}

func (m *Manager) remove(ctx context.Context, n Network) error {
	m.accepted.Delete(n.ID)
	if err := n.driver().stopServices(m, n); err != nil {
		return err
	}
	m.links.Lock()
	defer m.links.Unlock()
	return n.driver().removeLinks(ctx, m, n)
}

// dir returns the directory of a network's files.
func (m *Manager) dir(n Network) string { return filepath.Join(m.cfg.Dir, "networks", n.Name) }

// explain gives an error of the kernel its reason code.
func explain(err error) error {
	switch {
	case err == nil, errors.As(err, new(*api.Error)):
		return err
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.EACCES), errors.Is(err, fs.ErrPermission):
		return api.Errorf(api.NotPermitted, "Not permitted: %v", err).WithHint("run incusd as root, or with CAP_NET_ADMIN")
	case errors.Is(err, syscall.EOPNOTSUPP):
		return api.Errorf(api.DriverUnavailable, "Not supported by the kernel: %v", err)
	case errors.Is(err, syscall.ENOSPC):
		return api.Errorf(api.DiskFull, "No space left on the disk: %v", err)
	}
	return err
}

// warnOnce logs once that a tool is missing, and what does not work without it.
func (m *Manager) warnOnce(tool, what string) {
	if _, again := m.warned.LoadOrStore(tool, true); !again {
		m.cfg.Log.Warn("tool is not installed; networks run without "+what, "tool", tool)
	}
}

// writeFile writes a small file of a network. It leaves an unchanged file alone, which could not be rewritten on a full disk.
func (m *Manager) writeFile(n Network, name, content string) error {
	if old, err := os.ReadFile(filepath.Join(m.dir(n), name)); err == nil && string(old) == content {
		return nil
	}
	if err := os.MkdirAll(m.dir(n), 0o711); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(m.dir(n), name), []byte(content), 0o644)
}
