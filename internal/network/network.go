package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"incusd/api"
	"incusd/internal/keyedmutex"
)

// A Network is a managed network on this machine, as the cluster wants it.
type Network struct {
	// ID is a UUID that no other network has or had.
	ID, Project, Name, Type string
	// Config has the cluster-wide and this member's own keys, as Validate let them through.
	Config map[string]string
}

// Config is what a Manager works with.
type Config struct {
	// Dir is the state directory. Files of a network are in Dir/networks/NAME.
	Dir string
	// Owner returns the cluster's ID, which changes when the server joins a cluster. It distinguishes the interfaces of
	// this cluster from those of another daemon in the same network namespace.
	Owner func() string
	// Ailing, if set, is called with the ID of a network that has stopped working as it should, or works again. Call
	// Start then: it returns what is wrong, and repairs what it can. Ailing must not block.
	Ailing func(id string)
	// MACPattern, if set, returns the pattern for the MAC addresses of a project's bridges; see DeriveMAC.
	MACPattern func(project string) string
	Log        *slog.Logger
}

// A Manager makes networks on this machine, in the network namespace of the process. Several goroutines may call its
// methods at once. It does one thing at a time to a network. Several networks wait for each other only where they share
// something.
type Manager struct {
	cfg      Config
	networks keyedmutex.Mutex // by name
	nics     keyedmutex.Mutex // by container
	// links is locked from a search for free interfaces and addresses until they are taken, so that no two networks
	// take the same.
	links    sync.Mutex
	firewall firewall
	servers  servers
	left     leftovers
	accepted sync.Map // by network ID: the last configuration that dnsmasq has accepted
	warned   sync.Map // missing tools that the log has named already
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, firewall: firewall{chains: map[chainID]chain{}}}
}

// Close ends the processes of all networks. It also ends those that an earlier daemon has left, if their networks were
// not started since. Interfaces stay. Start starts the processes again.
func (m *Manager) Close() error {
	m.servers.endAll()
	return m.endLeftovers()
}

// Check finds out what would keep Create from making the network. It changes nothing. It fails with api.ConfigInvalid,
// or with api.Conflict if an interface has the name or an address of the bridge.
func (m *Manager) Check(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = plain(n)
	if err := m.checkLinks(n); err != nil {
		return explain(err)
	}
	return explain(m.checkServer(ctx, Network{}, n))
}

func (m *Manager) checkLinks(n Network) error {
	m.links.Lock()
	defer m.links.Unlock()
	return m.checkNew(Network{}, n)
}

// checkNew refuses a change from before to next that cannot be made, apart from DHCP and DNS. For a new network, before
// is empty. Start does not use it, since a bridge with a problem is better than no bridge. The caller must have locked
// links, and so must the callers of all functions below that change interfaces.
func (m *Manager) checkNew(before, next Network) error {
	if err := m.check(next, before.Name); err != nil || next.Type != "bridge" {
		return err
	}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if address(next, key) == address(before, key) {
			continue
		}
		if err := checkAddress(next, key); err != nil {
			return err
		}
	}
	added := slices.DeleteFunc(routedSubnets(next), func(s string) bool { return slices.Contains(routedSubnets(before), s) })
	return checkRoutes(next.Name, added...)
}

// check refuses a network that cannot be started at all. former is the name that it had before.
func (m *Manager) check(n Network, former string) error {
	if n.Type != "bridge" {
		return checkParent(n)
	}
	link, err := find(n.Name)
	if err != nil {
		return err
	}
	if link != nil && !m.isOurs(link, n) {
		return api.Errorf(api.Conflict, "Network interface %q already exists", n.Name).WithHint("choose another name; docs/networks.md says how to end a bridge that a former daemon has left")
	}
	return checkPorts(n, former)
}

// Create makes the network and starts it. When it fails, it has undone what it did.
func (m *Manager) Create(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = plain(n)
	if err := m.checkServer(ctx, Network{}, n); err != nil {
		return explain(err)
	}
	absent, begun, err := m.makeNew(n)
	if err == nil {
		err = m.setRules(ctx, n)
	}
	if err == nil {
		err = m.serve(n)
	}
	switch {
	case err != nil && begun:
		return explain(undo(err, m.remove(context.WithoutCancel(ctx), n)))
	case err != nil:
		return explain(err)
	}
	m.await(n, absent)
	return nil
}

// makeNew makes the interfaces of a network. begun is false if nothing was changed.
func (m *Manager) makeNew(n Network) (absent []string, begun bool, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if err := m.checkNew(Network{}, n); err != nil {
		return nil, false, err
	}
	absent, err = m.start(n)
	return absent, true, err
}

func undo(why, remains error) error {
	if remains == nil {
		return why
	}
	return fmt.Errorf("%w (and what was begun could not be removed: %w)", why, remains)
}

// A Flaw is the error of a network that works, but lacks something.
type Flaw struct{ Reason error }

func (f Flaw) Error() string { return f.Reason.Error() }
func (f Flaw) Unwrap() error { return f.Reason }

// Start makes an existing network usable again, after a start of the daemon or of the machine, or after a call of
// Config.Ailing. It is harmless if the network is usable. It fails with a Flaw if the network works, but not its DHCP
// and DNS, or if interfaces are not there yet, or if a DHCP range or a route cannot take effect.
func (m *Manager) Start(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	n = plain(n)
	absent, err := m.startAgain(n)
	if err == nil {
		err = m.setRules(ctx, n)
	}
	if err != nil {
		return explain(err)
	}
	if err := m.serve(n); err != nil {
		return Flaw{explain(err)}
	}
	if len(absent) > 0 {
		return Flaw{api.Errorf(api.Unavailable, "External interface %q is not there yet", strings.Join(absent, ", ")).
			WithHint("the bridge works without it, and takes it when it comes")}
	}
	if err := checkEffective(n); err != nil {
		return Flaw{err}
	}
	return nil
}

// checkEffective finds settings of a working network that cannot take effect.
func checkEffective(n Network) error {
	if err := checkGiven(n); err != nil {
		return err
	}
	return checkRoutes(n.Name, routedSubnets(n)...)
}

func (m *Manager) startAgain(n Network) (absent []string, err error) {
	m.links.Lock()
	defer m.links.Unlock()
	if err := m.check(n, n.Name); err != nil {
		return nil, err
	}
	return m.start(n)
}

// start makes the network usable, except for its NAT, DHCP and DNS.
func (m *Manager) start(n Network) (absent []string, err error) {
	if n.Type != "bridge" {
		return nil, m.useParent(n)
	}
	return m.startBridge(n)
}

// await reports the network to Config.Ailing if it lacks something that Start would find.
func (m *Manager) await(n Network, absent []string) {
	if len(absent) > 0 {
		m.cfg.Log.Warn("external interfaces are not there yet; the bridge takes them when they come", "network", n.Name, "interfaces", absent)
	}
	if len(absent) > 0 || checkEffective(n) != nil {
		m.ailing(n.ID)
	}
}

func (m *Manager) ailing(id string) {
	if m.cfg.Ailing != nil {
		m.cfg.Ailing(id)
	}
}

// plain returns the network with its configuration in the spelling that this package compares.
func plain(n Network) Network {
	n.Config = Plain(n.Type, n.Config)
	return n
}

// Delete removes the network and everything that Create has made for it, even if only half of it is there. It is
// harmless if nothing is left.
func (m *Manager) Delete(ctx context.Context, n Network) error {
	defer m.networks.Lock(n.Name)()
	return explain(m.remove(ctx, plain(n)))
}

func (m *Manager) remove(ctx context.Context, n Network) error {
	m.accepted.Delete(n.ID)
	if err := m.endServer(n); err != nil {
		return err
	}
	m.links.Lock()
	defer m.links.Unlock()
	return m.removeLinks(ctx, n)
}

// removeLinks removes the interfaces of a network whose DHCP and DNS server has ended.
func (m *Manager) removeLinks(ctx context.Context, n Network) error {
	if n.Type != "bridge" {
		return m.leaveParent(n)
	}
	return m.removeBridge(ctx, n)
}

// folder returns the folder of a network's files.
func (m *Manager) folder(n Network) string { return filepath.Join(m.cfg.Dir, "networks", n.Name) }

// explain gives an error of the kernel its reason code.
func explain(err error) error {
	var reasoned *api.Error
	switch {
	case err == nil, errors.As(err, &reasoned):
		return err
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.EACCES), errors.Is(err, fs.ErrPermission):
		return api.Errorf(api.NotPermitted, "Not permitted: %v", err).WithHint("run incusd as root, or with the capability CAP_NET_ADMIN")
	case errors.Is(err, syscall.EOPNOTSUPP):
		return api.Errorf(api.DriverUnavailable, "The kernel has no support for it: %v", err)
	case errors.Is(err, syscall.ENOSPC):
		return api.Errorf(api.DiskFull, "No space left on the disk: %v", err)
	}
	return err
}

// warnOnce logs once that a tool is missing, and what does not work without it.
func (m *Manager) warnOnce(tool, what string) {
	if _, again := m.warned.LoadOrStore(tool, true); !again {
		m.cfg.Log.Warn("a tool is not installed: networks work without "+what, "tool", tool)
	}
}

// writeFile writes a small file of a network.
func (m *Manager) writeFile(n Network, name, content string) error {
	if err := os.MkdirAll(m.folder(n), 0o711); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(m.folder(n), name), []byte(content), 0o644)
}
