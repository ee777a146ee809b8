package api

import (
	"cmp"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// ClusterMesh is GET /1.0/cluster/mesh: the encrypted network between the members. Incus does not have this call.
type ClusterMesh struct {
	// Enabled is the value of cluster.mesh. Members is empty without it.
	Enabled bool         `json:"enabled" yaml:"enabled"`
	Members []MeshMember `json:"members" yaml:"members"`
}

// Implementations of WireGuard.
const (
	MeshKernel    = "kernel"
	MeshUserspace = "wireguard-go"
)

// A MeshMember is a member's end of the mesh, as that member observes it.
type MeshMember struct {
	Name string `json:"name" yaml:"name"`
	// Address is the member's IPv6 address in the mesh, and Port the UDP port on which it listens.
	Address   string `json:"address" yaml:"address"`
	Port      int    `json:"port" yaml:"port"`
	PublicKey string `json:"public_key" yaml:"public_key"`
	// Silent is true if the member has not answered. The fields below are then empty.
	Silent    bool   `json:"silent,omitempty" yaml:"silent,omitempty"`
	Interface string `json:"interface,omitempty" yaml:"interface,omitempty"`
	// Implementation is MeshKernel or MeshUserspace.
	Implementation string `json:"implementation,omitempty" yaml:"implementation,omitempty"`
	MTU            int    `json:"mtu,omitempty" yaml:"mtu,omitempty"`
	// Problem says why the interface is not as it is configured.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
	// Rotation says what the replacement of the member's key waits for; empty if none is pending.
	Rotation string `json:"rotation,omitempty" yaml:"rotation,omitempty"`
	// Links has one entry for each other member.
	Links []MeshLink `json:"links" yaml:"links"`
}

// A MeshLink is the result of a member's last probes of another one.
type MeshLink struct {
	To string `json:"to" yaml:"to"`
	Up bool   `json:"up" yaml:"up"`
	// DropsLarge is true if the link is up, but loses the packets that have the interface's MTU.
	DropsLarge bool `json:"drops_large,omitempty" yaml:"drops_large,omitempty"`
	// Endpoint is the IP address and UDP port to which the packets go; empty if none is known.
	Endpoint    string  `json:"endpoint,omitempty" yaml:"endpoint,omitempty"`
	RoundTripMS float64 `json:"round_trip_ms,omitempty" yaml:"round_trip_ms,omitempty"`
}

// A Mesh tells a server how to reach members over the mesh. It has no secret.
type Mesh struct {
	// Prefix has the addresses of the mesh.
	Prefix string     `json:"prefix" yaml:"prefix"`
	Peers  []MeshPeer `json:"peers" yaml:"peers"`
	// Port is the cluster.mesh_port of the server, from its token or from the member that it replaces; 0 if there is none.
	Port int `json:"port,omitempty" yaml:"port,omitempty"`
}

// DefaultPort is the port of an address that names none.
const DefaultPort = 8443

// A MeshPeer is a member, or a server that a join token invites.
type MeshPeer struct {
	Name string `json:"name,omitempty" yaml:"name,omitempty"`
	// Number determines a member's address in the mesh. It is 0 for a server that is not a member yet.
	Number int `json:"number,omitempty" yaml:"number,omitempty"`
	// Address is the cluster address. Port and Endpoint are cluster.mesh_port and cluster.mesh_endpoint.
	Address  string `json:"address,omitempty" yaml:"address,omitempty"`
	Port     int    `json:"port,omitempty" yaml:"port,omitempty"`
	Endpoint string `json:"endpoint,omitempty" yaml:"endpoint,omitempty"`
	// Key is the public key in base64. NextKey is about to replace it.
	Key     string `json:"key" yaml:"key"`
	NextKey string `json:"next_key,omitempty" yaml:"next_key,omitempty"`
	// Invited is the address in the mesh that derives from the server's join token.
	Invited string `json:"invited,omitempty" yaml:"invited,omitempty"`
	Offline bool   `json:"offline,omitempty" yaml:"offline,omitempty"`
}

// ClusterPort returns the TCP port of the peer's daemon. A server that has no address yet is expected at the default port.
func (p MeshPeer) ClusterPort() int {
	_, text, _ := net.SplitHostPort(p.Address)
	port, _ := strconv.Atoi(text)
	return cmp.Or(port, DefaultPort)
}

// UDPPort returns the port on which the peer's WireGuard listens.
func (p MeshPeer) UDPPort() int { return cmp.Or(p.Port, p.ClusterPort()) }

// MeshInvitationPost is POST /internal/cluster/mesh/invitation: a server that is about to join connects to the mesh in its token.
// The response is a list of the members' addresses there, each as host:port.
type MeshInvitationPost struct {
	Token Secret `json:"token"`
	// ServerAddress is the cluster address with which the server will join.
	ServerAddress string `json:"server_address"`
}

// SplitMeshEndpoint parses the address at which a member receives the packets of the mesh: an IP address or a DNS name, with or
// without a port. port is 0 if there is none. It fails with AddressInvalid.
func SplitMeshEndpoint(endpoint string) (host string, port int, err error) {
	invalid := Errorf(AddressInvalid, "Invalid mesh endpoint %.80q", endpoint).
		WithHint("give an IP address or a DNS name, with an optional UDP port: 203.0.113.7, home.example.net:51820 or [2001:db8::7]:8443")
	host, portText, err := net.SplitHostPort(endpoint)
	if err != nil {
		host = endpoint
		if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
			host = host[1 : len(host)-1]
		}
	} else if number, err := strconv.ParseUint(portText, 10, 16); err != nil || number == 0 {
		return "", 0, invalid
	} else {
		port = int(number)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		ip = ip.Unmap()
		if ip.Zone() != "" || !ip.IsGlobalUnicast() && !ip.IsLoopback() {
			return "", 0, invalid
		}
		return ip.String(), port, nil
	}
	if !isDNSName(host) {
		return "", 0, invalid
	}
	return host, port, nil
}

// isDNSName rejects a name of only digits and dots too, which is a mistyped IP address.
func isDNSName(name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	for label := range strings.SplitSeq(strings.TrimSuffix(name, "."), ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, allowed) != "" {
			return false
		}
	}
	return len(name) <= 253 && strings.Trim(name, "0123456789.") != ""
}
