package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// defaultUnderlayMTU is assumed until a member has reported its own.
	defaultUnderlayMTU = 1500
	// minOverlayMTU is the minimum of IPv6, and maxOverlayMTU the maximum of bridge.mtu.
	minOverlayMTU = 1280
	maxOverlayMTU = 16384
	// The overheads are those of the IP, UDP, VXLAN and Ethernet headers.
	vxlanOverhead4, vxlanOverhead6 = 50, 70
)

// An Overlay is the cluster-wide state of a bridge with bridge.mode=overlay. It also exists while a conversion to a
// standard bridge can be rolled back. Command version 3 introduced it.
type Overlay struct {
	NetworkID string `json:"network_id"`
	// Addressing is a hash of the network's settings that its endpoints were allocated for.
	Addressing string `json:"addressing"`
	// Tunnels has an entry for every member with a part of the network, by ID. It is zero until the member reports.
	Tunnels map[string]Tunnel `json:"tunnels"`
}

func (o *Overlay) memberIDs() []string { return slices.Sorted(maps.Keys(o.Tunnels)) }

// A Tunnel is a member's end of an overlay.
type Tunnel struct {
	// Address is the IP address that sends and receives the member's VXLAN packets; empty if it has none.
	Address string `json:"address,omitempty"`
	// MTU is that of the interface with Address; 0 if there is none.
	MTU int `json:"mtu,omitempty"`
	// Translated says that a router translates Address to the member, which has another one. It is set from version 4 on.
	Translated bool `json:"translated,omitempty"`
}

var overlayTable = &table[Overlay]{
	name:    "overlay",
	topic:   topicEntities,
	indexes: []index[Overlay]{{name: primary, key: func(o *Overlay) string { return o.NetworkID }}},
	member:  custom[Overlay]("followNetwork"),
	network: custom[Overlay]("followNetwork"),
}

// IsOverlay reports whether the entity is a bridge that spans all members.
func (e *Entity) IsOverlay() bool {
	return e.Kind == EntityNetwork && e.Type == "bridge" && e.Config["bridge.mode"] == "overlay"
}

// OverlayPort returns the UDP port of an overlay's tunnels.
func (e *Entity) OverlayPort() int {
	port, _ := strconv.Atoi(e.Config["overlay.port"])
	return cmp.Or(port, api.DefaultOverlayPort)
}

// OverlayVNI returns the VXLAN network identifier of an overlay. The default derives from the network's ID.
func (e *Entity) OverlayVNI() int {
	vni, _ := strconv.Atoi(e.Config["overlay.vni"])
	sum := sha256.Sum256([]byte(e.ID))
	return cmp.Or(vni, 1+int(binary.BigEndian.Uint32(sum[:])%(1<<24-1)))
}

// Overlay returns the overlay of the network with that ID.
func (v *View) Overlay(networkID string) (*Overlay, bool) {
	return overlayTable.get(v.txn, primary, networkID)
}

// Overlays returns all overlays, by network ID.
func (v *View) Overlays() []*Overlay { return overlayTable.list(v.txn, primary) }

// OverlayMTU returns the MTU of an overlay's bridges and NICs: bridge.mtu, or the largest that all members' underlay
// interfaces can carry. A member counts once it has reported, so that a join does not lower the MTU for a moment.
func (v *View) OverlayMTU(e *Entity) int {
	if mtu, err := strconv.Atoi(e.Config["bridge.mtu"]); err == nil {
		return mtu
	}
	return min(max(v.OverlayPayload(e), minOverlayMTU), maxOverlayMTU)
}

// OverlayPayload returns the largest IP packet that all members' underlay interfaces carry without fragmentation. It
// ignores the members whose address keeps them off the overlay.
func (v *View) OverlayPayload(e *Entity) int {
	var payloads []int
	if o, ok := v.Overlay(e.ID); ok {
		addresses := collect.Map(o.memberIDs(), func(id string) netip.Addr { return o.Tunnels[id].Addr() })
		for _, id := range o.memberIDs() {
			if t := o.Tunnels[id]; t.Addr().IsValid() && !t.Addr().IsLoopback() && !Outnumbered(t.Addr(), addresses) {
				payloads = append(payloads, t.payload())
			}
		}
	}
	if len(payloads) == 0 {
		return Tunnel{}.payload()
	}
	return slices.Min(payloads)
}

// Outnumbered reports whether more tunnel addresses have the other IP version than that of address. Zero and loopback
// addresses do not count.
func Outnumbered(address netip.Addr, tunnels []netip.Addr) bool {
	lead := 0
	for _, t := range tunnels {
		switch {
		case !t.IsValid() || t.IsLoopback():
		case t.Is4() == address.Is4():
			lead++
		default:
			lead--
		}
	}
	return lead < 0
}

// Addr returns the tunnel's address; the zero value if it has none.
func (t Tunnel) Addr() netip.Addr {
	address, _ := netip.ParseAddr(t.Address)
	return address
}

// payload returns the largest IP packet that the tunnel carries without fragmentation.
func (t Tunnel) payload() int {
	overhead := vxlanOverhead4
	if t.Addr().Is6() {
		overhead = vxlanOverhead6
	}
	return cmp.Or(t.MTU, defaultUnderlayMTU) - overhead
}

const KindOverlayReport = "overlay.report"

var overlayCommands = []command{declare(KindOverlayReport, applyOverlayReport, requireAdmin)}

// OverlayReport is the body of "overlay.report": a member publishes its end of an overlay. It is idempotent,
// and has no effect if the overlay or the member's part is gone.
type OverlayReport struct {
	NetworkID string `json:"network_id"`
	MemberID  string `json:"member_id"`
	Tunnel    Tunnel `json:"tunnel"`
}

func applyOverlayReport(tx *transaction, b *OverlayReport) (any, error) {
	o, ok := overlayTable.get(tx.Txn, primary, b.NetworkID)
	if !ok {
		return nil, nil
	}
	if old, ok := o.Tunnels[b.MemberID]; !ok || old == b.Tunnel {
		return nil, nil
	}
	e, ok := entityTable.get(tx.Txn, primary, b.NetworkID)
	if ok && tx.view().UsesMesh(e) && tx.onMesh(b.MemberID, b.Tunnel) != b.Tunnel {
		return nil, nil // the report was made before the mesh was enabled
	}
	if _, err := netip.ParseAddr(b.Tunnel.Address); err != nil && b.Tunnel.Address != "" || b.Tunnel.MTU < 0 {
		return nil, badRequest("Invalid tunnel address %.80q or MTU %d", b.Tunnel.Address, b.Tunnel.MTU)
	}
	next := *o
	next.Tunnels = maps.Clone(o.Tunnels)
	next.Tunnels[b.MemberID] = b.Tunnel
	overlayTable.put(tx, &next)
	return nil, nil
}

// asOverlay returns the state of a network for which addresses are allocated, or nil if there is none. Until a conversion
// to a standard bridge is final, that is the former state, so that a rollback keeps the addresses.
func asOverlay(e *Entity) *Entity {
	if e == nil || e.Kind != EntityNetwork || !e.Created || e.Deleting {
		return nil
	}
	for _, possible := range e.possibleStates() {
		if possible.IsOverlay() {
			return possible
		}
	}
	return nil
}

// followOverlays updates the overlays and their endpoints for the instances and networks that a command has changed. It
// runs at the end of every command, so that no command can bypass the allocation. Its error rejects the command.
func (tx *transaction) followOverlays() error {
	if !tx.has(featureOverlays) {
		return nil
	}
	if err := tx.enableMeshForFirstOverlay(); err != nil {
		return err
	}
	var overlays []*Entity
	readdress := map[string]bool{}
	for _, id := range distinct(tx.changed) {
		e, _ := entityTable.get(tx.Txn, primary, id)
		e = asOverlay(e)
		changed, err := tx.followNetwork(id, e)
		if err != nil {
			return err
		}
		if changed {
			readdress[id] = true
		}
		if e != nil {
			overlays = append(overlays, e)
		}
	}
	if _, exists := overlayTable.edge(tx.Txn, primary, false); !exists {
		return nil
	}
	ids := slices.Clone(tx.parents)
	if len(readdress) > 0 {
		for _, i := range instanceTable.list(tx.Txn, primary) {
			ids = append(ids, i.ID)
		}
	}
	a := newAllocator(tx, readdress)
	if err := a.allocateNICs(distinct(ids)); err != nil {
		return err
	}
	for _, e := range append(overlays, a.vacated...) {
		tx.allocateHosts(e)
	}
	return nil
}

// distinct returns a sorted copy of ids without duplicates; nil if there are none.
func distinct(ids []string) []string {
	sorted := append([]string(nil), ids...)
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// followNetwork updates the row of an overlay; e is nil if the network is none. It reports whether the NICs' addresses
// must be allocated again.
func (tx *transaction) followNetwork(id string, e *Entity) (readdress bool, err error) {
	old, existed := overlayTable.get(tx.Txn, primary, id)
	if e == nil {
		if existed {
			overlayTable.drop(tx, old)
			for _, endpoint := range endpointTable.list(tx.Txn, "network", id) {
				endpointTable.drop(tx, endpoint)
			}
		}
		return false, nil
	}
	if !existed {
		old = &Overlay{}
	}
	if tx.cmd.Kind == KindEntityCreate || tx.cmd.Kind == KindEntityUpdate {
		if err := cmp.Or(tx.checkVNI(e), tx.checkTunnelsUncaptured(e)); err != nil {
			return false, err
		}
	}
	next := &Overlay{NetworkID: id, Addressing: addressingOf(e), Tunnels: map[string]Tunnel{}}
	usesMesh := tx.view().UsesMesh(e)
	for _, member := range e.memberIDs() {
		next.Tunnels[member] = old.Tunnels[member]
		if usesMesh {
			next.Tunnels[member] = tx.onMesh(member, old.Tunnels[member])
		}
	}
	for _, member := range slices.Sorted(maps.Keys(old.Tunnels)) {
		_, stays := next.Tunnels[member]
		if host, ok := endpointTable.get(tx.Txn, primary, hostKey(id, member)); ok && !stays {
			endpointTable.drop(tx, host)
		}
	}
	if next.Addressing != old.Addressing || !maps.Equal(next.Tunnels, old.Tunnels) {
		overlayTable.put(tx, next)
	}
	return next.Addressing != old.Addressing, nil
}

// isRollback reports whether the command may revert a network's configuration, or a move. It must not be rejected for
// the consequences.
func (tx *readTx) isRollback() bool {
	return tx.cmd.Kind == KindEntityReport || tx.cmd.Kind == KindMoveAbort
}

func addressingOf(e *Entity) string {
	values := []any{e.Name}
	for _, key := range []string{
		"dns.mode", "ipv4.address", "ipv4.dhcp", "ipv4.dhcp.ranges", "ipv4.dhcp.gateway",
		"ipv6.address", "ipv6.dhcp", "ipv6.dhcp.ranges", "ipv6.dhcp.stateful",
	} {
		values = append(values, e.Config[key])
	}
	return hashOf(values...)
}

// checkVNI rejects a request that gives an overlay the VNI and the port of another.
func (tx *readTx) checkVNI(e *Entity) error {
	for _, o := range overlayTable.list(tx.Txn, primary) {
		other, ok := entityTable.get(tx.Txn, primary, o.NetworkID)
		if ok && other.ID != e.ID && other.OverlayVNI() == e.OverlayVNI() && other.OverlayPort() == e.OverlayPort() {
			return api.Errorf(api.ConfigInvalid, "VNI %d on port %d is in use by network %q", e.OverlayVNI(), e.OverlayPort(), other.Name).
				WithHint("choose another one with overlay.vni")
		}
	}
	return nil
}
