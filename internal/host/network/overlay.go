package network

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"github.com/vishvananda/netlink"
)

// overlayDir, in the directory of a network, exists before any interface or rule of an overlay is created.
const overlayDir = "overlay"

// An Overlay is the cluster-wide state of a bridge with bridge.mode=overlay, except for its endpoints.
type Overlay struct {
	// Member is the ID of this member.
	Member string
	// Port is the UDP port of the tunnels, and MTU that of the bridge and its NICs.
	Port, VNI, MTU int
	// Tunnels holds the known tunnel addresses, including this member's, by member ID.
	Tunnels map[string]netip.Addr
	// Translated is true if a router translates this member's tunnel address to this host.
	Translated bool
	// Problem says why this member has no usable tunnel address. It makes the network degraded.
	Problem error
}

// An Endpoint is an interface on an overlay, on any member. All fields but Key and Member may be empty.
type Endpoint struct {
	Key, Member string
	// Host is true for a member's own interface, and false for a container's NIC.
	Host                     bool
	Name, HWAddr, IPv4, IPv6 string
}

// An overlay joins the two sources of an overlay's desired state: the network's configuration, and the cluster's members
// and endpoints. They arrive in any order. Until both are known the host stays as it is, so that a restart of the daemon
// does not interrupt traffic.
type overlay struct {
	m  *Manager
	mu sync.Mutex
	// network is zero unless the bridge has been started as an overlay.
	network   Network
	cluster   *Overlay
	endpoints map[string]Endpoint // by Key
	// tunnel and host are nil if the interface does not exist. own is the endpoint that host is configured for.
	tunnel, host netlink.Link
	own          Endpoint
	// peers holds the tunnel addresses of the other members, by ID.
	peers map[string]netip.Addr
	// tunnelErr and filesErr are the results of the last reconciliations.
	tunnelErr, filesErr error
}

func isOverlay(n Network) bool { return n.Config["bridge.mode"] == "overlay" }

// lockOverlay returns the locked overlay of a network.
func (m *Manager) lockOverlay(id string) *overlay {
	entry, _ := m.overlays.LoadOrStore(id, &overlay{m: m})
	o := entry.(*overlay)
	o.mu.Lock()
	return o
}

// unlock unlocks the overlay, and reports a change of its health since before.
func (o *overlay) unlock(before error) {
	id, now := o.network.ID, o.health()
	o.mu.Unlock()
	if id != "" && (before == nil) != (now == nil) {
		o.m.healthChanged(id)
	}
}

func (o *overlay) health() error { return errors.Join(o.tunnelErr, o.filesErr) }

func (o *overlay) isComplete() bool { return o.network.ID != "" && o.cluster != nil }

// SetOverlay replaces the cluster-wide state of an overlay, and reconciles the host with it. If endpoints is nil they are
// unchanged, which makes the call cheap enough to repeat periodically; the first call must have them. The network need not
// exist on this host yet. A failure makes it degraded; see Config.OnHealthChange.
func (m *Manager) SetOverlay(ctx context.Context, id string, cluster Overlay, endpoints map[string]Endpoint) {
	o := m.lockOverlay(id)
	defer o.unlock(o.health())
	o.cluster = &cluster
	if endpoints != nil {
		o.endpoints = maps.Clone(endpoints)
	}
	if !o.isComplete() {
		return
	}
	if endpoints != nil || o.filesErr != nil {
		o.filesErr = o.reconcileFiles()
	}
	o.tunnelErr = o.reconcileTunnel(ctx)
}

// UpdateEndpoints changes some endpoints after SetOverlay; a zero value removes one. Its cost does not depend on the number
// of other endpoints.
func (m *Manager) UpdateEndpoints(ctx context.Context, id string, changed map[string]Endpoint) {
	o := m.lockOverlay(id)
	defer o.unlock(o.health())
	if o.cluster == nil {
		return
	}
	var changes []endpointChange
	ownChanged := false
	for key, next := range changed {
		if old := o.endpoints[key]; old != next {
			changes = append(changes, endpointChange{old, next})
			ownChanged = ownChanged || o.isOwn(old) || o.isOwn(next)
		}
		o.endpoints[key] = next
		if next.Key == "" {
			delete(o.endpoints, key)
		}
	}
	if !o.isComplete() {
		return
	}
	if ownChanged || o.updateForwarding(changes) != nil {
		o.tunnelErr = o.reconcileTunnel(ctx)
	}
	if o.updateFiles(changes) != nil {
		o.filesErr = o.reconcileFiles()
	}
}

// An endpointChange has a zero old for a new endpoint, and a zero next for a removed one.
type endpointChange struct{ old, next Endpoint }

func (o *overlay) isOwn(e Endpoint) bool { return e.Host && e.Member == o.cluster.Member }

// ForgetOverlay drops the state that SetOverlay has recorded. It does not change the host.
func (m *Manager) ForgetOverlay(id string) {
	o := m.lockOverlay(id)
	defer o.mu.Unlock()
	o.cluster, o.endpoints = nil, nil
}

// startOverlay reconciles the overlay of a bridge, or removes it from a standard bridge.
func (m *Manager) startOverlay(ctx context.Context, n Network) error {
	if !isOverlay(n) {
		return m.removeOverlay(ctx, n, true)
	}
	o := m.lockOverlay(n.ID)
	defer o.mu.Unlock()
	if err := m.createOverlayDirs(n); err != nil {
		return err
	}
	o.network = n
	if err := o.createOptionsFile(); err != nil {
		return err
	}
	if o.isComplete() {
		o.filesErr = o.reconcileFiles()
		o.tunnelErr = o.reconcileTunnel(ctx)
	}
	return o.health()
}

// removeOverlay removes the interfaces, rules and files of an overlay, if the bridge has one. If the bridge stays, it
// gets its standard MTU.
func (m *Manager) removeOverlay(ctx context.Context, n Network, bridgeStays bool) error {
	dir := filepath.Join(m.dir(n), overlayDir)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	o := m.lockOverlay(n.ID)
	defer o.mu.Unlock()
	o.network, o.tunnel, o.host, o.tunnelErr, o.filesErr = Network{}, nil, nil, nil, nil
	if err := m.removeTunnel(ctx, n); err != nil {
		return err
	}
	if bridgeStays {
		if err := m.resizeBridge(n, standardMTU(n)); err != nil {
			return err
		}
	}
	return os.RemoveAll(dir)
}
