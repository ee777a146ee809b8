package mesh

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// MaxInvitations is how many of the newest join tokens have an entry in the mesh. Each member probes them all.
const MaxInvitations = 500

// A Directory is what one entry of the log says about the mesh. Its Prefix is empty if there is none.
type Directory struct {
	Incarnation int    `json:"incarnation"`
	Index       uint64 `json:"index"`
	// Mesh has all members, and the servers that live tokens invite.
	api.Mesh
	// Members has the address and cluster port of each active or joining member in the mesh, by ID.
	Members map[string]netip.AddrPort `json:"members,omitempty"`
}

// directoryOf returns the directory that the member with that ID takes from a view. The tokens are those that are live at the time now.
func directoryOf(view *state.View, id string, now time.Time) Directory {
	if !view.HasMesh() {
		return Directory{Incarnation: view.Cluster().Incarnation, Index: view.Index()}
	}
	members := append(view.MeshMembers(), collect.Filter(view.Joining(), func(m *state.Member) bool { return m.MeshInvited != "" })...)
	if self, ok := view.Member(id); ok && self.Fenced != 0 { // it needs its key again after its readmission
		members = append(members, self)
	}
	d := membersOf(view, members)
	live := collect.Filter(view.Tokens(), func(t *state.Token) bool { return t.Mesh != nil && t.Refusal(now) == nil && !t.Admitted() })
	for _, t := range live[max(0, len(live)-MaxInvitations):] {
		d.Peers = append(d.Peers, invitedBy(view, t))
	}
	return d
}

// invitedBy returns the server of a join token as a peer. A replacement at its predecessor's endpoint is expected at the same port.
func invitedBy(view *state.View, t *state.Token) api.MeshPeer {
	invited := state.InvitedIdentity(view.MeshPrefix(), t.Secret)
	p := api.MeshPeer{Name: t.Name, Endpoint: t.MeshEndpoint, Port: t.Mesh.Port, Key: invited.PublicKey, Invited: invited.Address.String()}
	if replaced, ok := view.Member(t.Replaces); ok && t.MeshPort == 0 && replaced.MeshPeer().Endpoint == p.Endpoint {
		p.Port = replaced.MeshPeer().UDPPort()
	}
	return p
}

// withMoves returns the directory with the addresses that an administrator has edited while there was no quorum.
func (d Directory) withMoves(moved map[string]localstore.Move) Directory {
	prefix, err := netip.ParsePrefix(d.Prefix)
	if err != nil || len(moved) == 0 {
		return d
	}
	d.Peers, d.Members = slices.Clone(d.Peers), maps.Clone(d.Members)
	for id, move := range moved {
		i := slices.IndexFunc(d.Peers, func(p api.MeshPeer) bool { return p.Address == move.From && clusterAddress(prefix, p) == d.Members[id] })
		if i >= 0 {
			d.Peers[i].Address = move.To
			d.Members[id] = clusterAddress(prefix, d.Peers[i])
		}
	}
	return d
}

func membersOf(view *state.View, members []*state.Member) Directory {
	d := Directory{Incarnation: view.Cluster().Incarnation, Index: view.Index(), Members: map[string]netip.AddrPort{}}
	prefix := view.MeshPrefix()
	d.Prefix = prefix.String()
	for _, m := range members {
		p := m.MeshPeer()
		p.Offline = false // it would make each member write its local store
		d.Peers = append(d.Peers, p)
		d.Members[m.ID] = clusterAddress(prefix, p)
	}
	return d
}

// isOlderThan compares two directories of one cluster. A quorum recovery begins a new incarnation, and may lower the index.
func (d Directory) isOlderThan(other Directory) bool {
	return cmp.Or(cmp.Compare(d.Incarnation, other.Incarnation), cmp.Compare(d.Index, other.Index)) < 0
}

func (d Directory) hasSamePeers(other Directory) bool {
	return reflect.DeepEqual(d.Mesh, other.Mesh) && reflect.DeepEqual(d.Members, other.Members)
}

// A layout is the mesh from the view of this server. The zero value stands for no mesh.
type layout struct {
	prefix netip.Prefix
	self   api.MeshPeer
	peers  []api.MeshPeer
	// members is Directory.Members.
	members map[string]netip.AddrPort
}

// layoutFor returns the layout of the member with that ID; the zero value if the mesh does not have it.
func (d Directory) layoutFor(id string) layout {
	prefix, err := netip.ParsePrefix(d.Prefix)
	own, isMember := d.Members[id]
	if err != nil || !isMember {
		return layout{}
	}
	l := layout{prefix: prefix, members: d.Members}
	for _, p := range d.Peers {
		if l.addressOf(p) == own.Addr() {
			l.self = p
		} else {
			l.peers = append(l.peers, p)
		}
	}
	return l
}

func (l layout) exists() bool { return l.prefix.IsValid() }

// addressesOf returns the addresses that a peer may use, the one for new connections first.
func (l layout) addressesOf(p api.MeshPeer) (addresses []netip.Addr) {
	if p.Number != 0 {
		addresses = append(addresses, state.MeshAddress(l.prefix, p.Number))
	}
	if invited, err := netip.ParseAddr(p.Invited); err == nil && state.InvitedPrefix(l.prefix).Contains(invited) {
		addresses = append(addresses, invited)
	}
	return addresses
}

// addressOf returns the address by which a peer is probed and connected to; the zero value if it has none.
func (l layout) addressOf(p api.MeshPeer) netip.Addr {
	first, _ := collect.Find(l.addressesOf(p), netip.Addr.IsValid)
	return first
}

// clusterAddress returns the address and port at which a member's daemon listens in the mesh.
func clusterAddress(prefix netip.Prefix, p api.MeshPeer) netip.AddrPort {
	return netip.AddrPortFrom(layout{prefix: prefix}.addressOf(p), uint16(p.ClusterPort()))
}

// An endpoint is an IP address or a host name, with a UDP port.
type endpoint struct {
	host string
	port int
}

// endpointsOf returns where a peer may receive packets. Its cluster address is first, because that is the LAN's if there is one.
func endpointsOf(p api.MeshPeer) (all []endpoint) {
	if host, _, err := net.SplitHostPort(p.Address); err == nil {
		all = append(all, endpoint{host, p.UDPPort()})
	}
	if host, port, err := api.SplitMeshEndpoint(p.Endpoint); err == nil {
		all = collect.Union(all, endpoint{host, cmp.Or(port, p.UDPPort())})
	}
	return all
}

// literal returns the endpoint if it has an IP address; otherwise the zero value.
func (e endpoint) literal() netip.AddrPort {
	ip, err := netip.ParseAddr(e.host)
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(e.port))
}
