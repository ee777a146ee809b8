package state

import (
	"cmp"
	"crypto/ecdh"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// MeshEnabled is a key of the server. MeshPort and MeshEndpoint are keys of a member.
	MeshEnabled  = "cluster.mesh"
	MeshPort     = "cluster.mesh_port"
	MeshEndpoint = "cluster.mesh_endpoint"

	// MaxMeshMTU is the MTU of the mesh over an underlay of 1,500 bytes or more. No path between sites carries more.
	MaxMeshMTU = 1420
	// minMeshMTU leaves an overlay the minimum of IPv6; a narrower underlay fragments.
	minMeshMTU = minOverlayMTU + vxlanOverhead6
	// WireGuardOverhead is that of an underlay with IPv6.
	WireGuardOverhead = 80

	// maxMeshContacts and maxMeshContactBytes limit the members in a join token, which must stay short.
	maxMeshContacts     = 3
	maxMeshContactBytes = 400
)

// MeshMTU returns the MTU of the mesh over an interface with that MTU, which is 0 if it is unknown.
func MeshMTU(underlay int) int {
	return min(max(cmp.Or(underlay, defaultUnderlayMTU)-WireGuardOverhead, minMeshMTU), MaxMeshMTU)
}

// MeshKeys are a member's public WireGuard keys, in base64.
type MeshKeys struct {
	Key string `json:"key"`
	// Next is about to replace Key. The other members accept both meanwhile.
	Next string `json:"next,omitempty"`
}

// HasMesh reports whether the members are connected by a WireGuard mesh.
func (v *View) HasMesh() bool {
	s, isSet := configTable.get(v.txn, primary, MeshEnabled)
	if !isSet {
		return false
	}
	enabled, _ := api.ParseBool(s.Value)
	return enabled && v.Cluster().Enabled
}

// MeshPrefix returns the unique local prefix of the mesh. It is as random as the cluster's ID.
func (v *View) MeshPrefix() netip.Prefix {
	c := v.Cluster()
	sum := sha256.Sum256([]byte("mesh prefix " + c.ID + c.BootstrapID))
	address := [16]byte{0xfd}
	copy(address[1:6], sum[:])
	return netip.PrefixFrom(netip.AddrFrom16(address), 48)
}

// MeshAddress returns the address of the member with that number. Each member has a /64 of its own, because the listeners
// limit their clients by that prefix.
func MeshAddress(prefix netip.Prefix, number int) netip.Addr {
	address := prefix.Addr().As16()
	binary.BigEndian.PutUint16(address[6:], uint16(number)&0x7fff)
	binary.BigEndian.PutUint64(address[8:], uint64(number))
	return netip.AddrFrom16(address)
}

// InvitedPrefix returns the half of a mesh that has the addresses of the servers that tokens invite.
func InvitedPrefix(prefix netip.Prefix) netip.Prefix {
	address := prefix.Addr().As16()
	address[6] = 0x80
	return netip.PrefixFrom(netip.AddrFrom16(address), prefix.Bits()+1)
}

// A MeshIdentity is the temporary identity that both the cluster and a joining server derive from the secret of a join token.
type MeshIdentity struct {
	Address    netip.Addr
	PrivateKey api.Secret
	PublicKey  string
}

// InvitedIdentity derives the identity of a token.
func InvitedIdentity(prefix netip.Prefix, secret string) MeshIdentity {
	private, host := sha256.Sum256([]byte("mesh key "+secret)), sha256.Sum256([]byte("mesh address "+secret))
	address := prefix.Addr().As16()
	copy(address[6:], host[:])
	address[6] |= 0x80
	key, err := ecdh.X25519().NewPrivateKey(private[:])
	must(err) // any 32 bytes are a key
	return MeshIdentity{
		Address:    netip.AddrFrom16(address),
		PrivateKey: api.Secret(base64.StdEncoding.EncodeToString(private[:])),
		PublicKey:  base64.StdEncoding.EncodeToString(key.PublicKey().Bytes()),
	}
}

// MeshPeer returns a member as a peer of the mesh. A joining member has only the address of its token.
func (m *Member) MeshPeer() api.MeshPeer {
	peer := api.MeshPeer{
		Name: m.Name, Address: m.Address, Endpoint: m.Config[MeshEndpoint], Key: m.MeshKeys.Key, NextKey: m.MeshKeys.Next,
		Invited: m.MeshInvited, Offline: m.Offline,
	}
	peer.Port, _ = strconv.Atoi(m.Config[MeshPort]) // it is valid or unset
	if m.State == MemberActive {
		peer.Number = m.Number
	}
	return peer
}

// MeshMembers returns the active members that take part in the mesh. A fenced member does not.
func (v *View) MeshMembers() []*Member {
	return slices.DeleteFunc(v.Members(), func(m *Member) bool { return m.Fenced != 0 })
}

// MeshOf returns the mesh as a join token describes it; nil if there is none.
func (v *View) MeshOf(t *Token) *api.Mesh { return v.withPortOf(v.meshContacts(), t) }

// MeshPortOf returns the cluster.mesh_port of a token's server: the chosen one, or that of the member that it replaces; 0 if there is none.
func (v *View) MeshPortOf(t *Token) int {
	if replaced, replaces := v.Member(t.Replaces); replaces && t.MeshPort == 0 {
		return replaced.MeshPeer().Port
	}
	return int(t.MeshPort)
}

func (v *View) withPortOf(contacts *api.Mesh, t *Token) *api.Mesh {
	if contacts == nil {
		return nil
	}
	return &api.Mesh{Prefix: contacts.Prefix, Peers: contacts.Peers, Port: v.MeshPortOf(t)}
}

// meshContacts returns the members that a join token names; nil without a mesh. It prefers those that a server at another site
// can reach.
func (v *View) meshContacts() *api.Mesh {
	if !v.HasMesh() {
		return nil
	}
	members := slices.DeleteFunc(v.MeshMembers(), func(m *Member) bool { return m.MeshKeys.Key == "" })
	slices.SortStableFunc(members, func(a, b *Member) int { return contactRank(a) - contactRank(b) })
	mesh := &api.Mesh{Prefix: v.MeshPrefix().String(), Peers: []api.MeshPeer{}}
	for _, m := range members[:min(len(members), maxMeshContacts)] {
		full := m.MeshPeer()
		contact := api.MeshPeer{Number: full.Number, Address: full.Address, Port: full.Port, Endpoint: full.Endpoint, Key: full.Key}
		grown, err := json.Marshal(append(mesh.Peers, contact))
		must(err)
		if len(mesh.Peers) == 0 || len(grown) <= maxMeshContactBytes {
			mesh.Peers = append(mesh.Peers, contact)
		}
	}
	return mesh
}

func contactRank(m *Member) (rank int) {
	if m.Offline || m.Removal != nil {
		rank += 4
	}
	if at, err := netip.ParseAddrPort(m.Address); m.Config[MeshEndpoint] == "" && (err != nil || at.Addr().IsPrivate()) {
		rank += 2
	}
	if m.MeshKeys.Next != "" {
		rank++
	}
	return rank
}

// UsesMesh reports whether the tunnels of an overlay run over the mesh. One in clear text stays there while every member has an
// overlay.address. From FeatureDefaultMesh on, those keys cannot take an overlay off the mesh.
func (v *View) UsesMesh(e *Entity) bool {
	return v.HasMesh() && (!e.HasPinnedTunnels() || v.Has(FeatureDefaultMesh) && !v.hasClearTunnels(e))
}

// HasPinnedTunnels reports whether every member has an overlay.address for a network.
func (e *Entity) HasPinnedTunnels() bool {
	return !slices.ContainsFunc(e.memberIDs(), func(id string) bool { return e.Members[id].Config["overlay.address"] == "" })
}

// MeshTunnel returns a member's tunnel address if an overlay uses the mesh; otherwise the zero value.
func (v *View) MeshTunnel(e *Entity, member string) netip.Addr {
	m, ok := v.Member(member)
	if !ok || !v.UsesMesh(e) {
		return netip.Addr{}
	}
	return MeshAddress(v.MeshPrefix(), m.Number)
}

// onMesh returns the tunnel that a member has in an overlay that uses the mesh. Its report may be late or outdated.
func (tx *readTx) onMesh(member string, reported Tunnel) Tunnel {
	m, ok := tx.view().Member(member)
	if !ok {
		return reported
	}
	if address := MeshAddress(tx.view().MeshPrefix(), m.Number); address != reported.Addr() {
		return Tunnel{Address: address.String(), MTU: MaxMeshMTU}
	}
	return reported
}

// switchMesh applies a change of cluster.mesh. Members that have no key could not be reached.
func (tx *transaction) switchMesh() error {
	view := tx.view()
	if members := append(view.MeshMembers(), view.Joining()...); view.HasMesh() && len(members) > 1 {
		if i := slices.IndexFunc(members, func(m *Member) bool { return m.MeshKeys.Key == "" }); i >= 0 {
			return api.Errorf(api.Conflict, "Member %q has joined while the mesh was being checked", members[i].Name).
				WithHint("run the command again when the join has ended")
		}
	}
	if err := tx.checkMeshUncaptured(); err != nil {
		return err
	}
	tx.followMesh()
	return nil
}

// followMesh makes the overlays and the join tokens follow a change of cluster.mesh.
func (tx *transaction) followMesh() {
	for _, o := range tx.view().Overlays() {
		tx.changed = append(tx.changed, o.NetworkID)
	}
	tx.refreshMeshContacts()
	tx.topics |= topicMembers
}

// refreshMeshContacts makes the live join tokens name the current keys when they are listed.
func (tx *transaction) refreshMeshContacts() {
	contacts := tx.view().meshContacts()
	for _, t := range tokenTable.list(tx.Txn, "name") {
		if t.Client == nil {
			t = t.Clone()
			t.Mesh = tx.view().withPortOf(contacts, t)
			tokenTable.put(tx, t)
		}
	}
}

// admitToMesh gives a joining member the identity of its token. next is the server's own key, which replaces that after the join.
// A server without one joins at its cluster address, and publishes a key as a member.
func (tx *readTx) admitToMesh(m *Member, t *Token, next string) {
	if !tx.view().HasMesh() {
		return
	}
	if next != "" {
		invited := InvitedIdentity(tx.view().MeshPrefix(), t.Secret)
		m.MeshKeys, m.MeshInvited = MeshKeys{Key: invited.PublicKey, Next: next}, invited.Address.String()
	}
	if t.MeshEndpoint != "" {
		collect.Put(&m.Config, MeshEndpoint, t.MeshEndpoint)
	}
	if t.Mesh != nil && t.Mesh.Port != 0 {
		collect.Put(&m.Config, MeshPort, strconv.Itoa(t.Mesh.Port))
	}
}

// ErrNotOnMesh refuses a server that joins without having connected to the mesh, before FeatureDefaultMesh.
func ErrNotOnMesh() error {
	return api.Errorf(api.JoinRefused, "The cluster has a mesh, which a server can only enter with a join token").
		WithHint("issue one with incus cluster add NAME, and give it to incus admin init of release 0.5.0 or later")
}

// checkMeshKey rejects a text that is no public key, and the key of another member.
func (tx *readTx) checkMeshKey(member, key string) error {
	if raw, err := base64.StdEncoding.Strict().DecodeString(key); err != nil || len(raw) != 32 || len(key) != 44 {
		return badRequest("%.80q is no WireGuard key", key)
	}
	for _, m := range memberTable.list(tx.Txn, "number") {
		if m.ID != member && m.State == MemberActive && (m.MeshKeys.Key == key || m.MeshKeys.Next == key) {
			return api.Errorf(api.Conflict, "Member %q has the same WireGuard key", m.Name)
		}
	}
	return nil
}

// checkMeshSetting validates MeshPort or MeshEndpoint.
func checkMeshSetting(key, value string) error {
	if value == "" {
		return nil
	}
	if key == MeshEndpoint {
		_, _, err := api.SplitMeshEndpoint(value)
		return err
	}
	if port, err := strconv.ParseUint(value, 10, 16); err != nil || port == 0 {
		return api.Errorf(api.ConfigInvalid, "Invalid cluster configuration key %q value", key).WithHint("use a UDP port from 1 to 65535")
	}
	return nil
}

const KindMeshReport = "mesh.report"

var meshCommands = []command{declare(KindMeshReport, applyMeshReport, requireAdmin)}

// MeshReport is the body of "mesh.report": it publishes the keys of members, by ID. It is idempotent, and ignores members that
// are gone.
type MeshReport struct {
	Keys map[string]MeshKeys `json:"keys"`
	// Reached has, for pending members, the IDs of the members that have answered them in the mesh.
	Reached map[string][]string `json:"reached,omitempty"`
	// Lost has the new Member.MeshLost of members.
	Lost map[string]bool `json:"lost,omitempty"`
}

func (b *MeshReport) requires() Feature {
	return requiredIf(len(b.Reached)+len(b.Lost) > 0, FeatureDefaultMesh)
}

func applyMeshReport(tx *transaction, b *MeshReport) (any, error) {
	for _, id := range slices.Sorted(maps.Keys(b.Keys)) {
		keys := b.Keys[id]
		m, ok := activeMember(tx.Txn, id)
		if !ok {
			continue
		}
		if err := cmp.Or(tx.checkMeshKey(id, keys.Key), tx.checkMeshKey(id, cmp.Or(keys.Next, keys.Key))); err != nil {
			return nil, err
		}
		m = m.Clone()
		m.MeshKeys = keys
		memberTable.put(tx, m)
	}
	for _, id := range slices.Sorted(maps.Keys(b.Reached)) {
		if m, ok := tx.view().Member(id); ok && tx.view().IsLinked(id, b.Reached[id]) {
			m = m.Clone()
			m.MeshPending = false
			memberTable.put(tx, m)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(b.Lost)) {
		if m, ok := tx.view().Member(id); ok && (!b.Lost[id] || tx.view().IsOutnumbered(id)) {
			m = m.Clone()
			m.MeshLost = b.Lost[id]
			memberTable.put(tx, m)
		}
	}
	tx.refreshMeshContacts()
	return nil, nil
}
