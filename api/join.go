package api

import (
	"fmt"
	"log/slog"
	"time"
)

// redacted is printed in place of a secret.
const redacted = "[redacted]"

// A Secret is a text that is sent over the wire but never printed, such as a key.
type Secret string

// String keeps the secret out of messages. It returns "" only for an empty secret.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return redacted
}

// GoString keeps the secret out of messages that print with %#v.
func (s Secret) GoString() string { return `"` + s.String() + `"` }

// LogValue keeps the secret out of logs.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// A JoinRequest asks what would keep a server from joining. It changes nothing.
type JoinRequest struct {
	// Token is the text of a join token, which is a secret. It may be empty if the caller's certificate has claimed a
	// token already.
	Token string `json:"token,omitempty"`
	// Password is the cluster's trust password, a secret, if there is no token.
	Password Secret `json:"password,omitempty"`
	// Name and Address are the ones that the server wants to have. An empty name means the name in the token. Without
	// an address, no address is checked: then the caller only wants to know which keys it must give.
	Name    string `json:"name"`
	Address string `json:"address"`
	// Certificate is the server's own, as PEM or base64 of DER. The server at Address must show it.
	Certificate string `json:"certificate"`
	// Architecture is that of the server's machine, such as "x86_64".
	Architecture string `json:"architecture"`
	// CommandVersion is the highest version of commands that the server can apply. 0 is not checked.
	CommandVersion int `json:"command_version"`
	// Time is the server's wall clock.
	Time time.Time `json:"time"`
	// OnMesh says that the server has connected to the cluster's mesh with the identity of its token.
	OnMesh bool `json:"on_mesh,omitempty"`
}

// String leaves out the token and the certificate.
func (r JoinRequest) String() string { return fmt.Sprintf("join of %q at %s", r.Name, r.Address) }

// GoString returns String, so that the token is never printed.
func (r JoinRequest) GoString() string { return r.String() }

// LogValue returns String, so that the token is never logged.
func (r JoinRequest) LogValue() slog.Value { return slog.StringValue(r.String()) }

// A JoinReport answers a JoinRequest.
type JoinReport struct {
	// Name is the name that the token admits.
	Name string `json:"name"`
	// ClusterID is the ID of the cluster. Version is the version of the member that answers.
	ClusterID string `json:"cluster_id"`
	Version   string `json:"version"`
	// BootstrapID identifies the bootstrap of the cluster; "" if that was before release 0.5.0.
	BootstrapID string `json:"bootstrap_id,omitempty"`
	// Time is the wall clock of the member that answers.
	Time time.Time `json:"time"`
	// MemberConfig lists the member-specific keys that the server must give; never null.
	MemberConfig []ClusterMemberConfigKey `json:"member_config"`
	// Entities are the pools and networks that the server must make; never null.
	Entities []JoinEntity `json:"entities"`
	// Problems are all reasons why the server would be refused. It is empty if the server may join.
	Problems []Error `json:"problems"`
	// Addresses are the members' present addresses.
	Addresses []string `json:"addresses,omitempty"`
	// Leader is the member that leads the cluster.
	Leader JoinLeader `json:"leader,omitzero"`
	// NewKey says that the server can solve the problem CertTaken by making itself a new key, and that nothing is
	// lost by it.
	NewKey bool `json:"new_key,omitempty"`
	// Replacement is true if the token admits the server in place of an offline or former member.
	Replacement bool `json:"replacement,omitempty"`
	// Witness is true if the token admits a witness. MemberConfig and Entities are then empty.
	Witness bool `json:"witness,omitempty"`
	// Offline is the ID of the member to replace if it is merely offline, and would resume its place by reconnecting.
	Offline string `json:"offline,omitempty"`
	// FormerMembers are the IDs of the members that the cluster has had, also before a restore. A server that knows one of
	// them has belonged to this cluster. They are sent only for a replacement token.
	FormerMembers []string `json:"former_members,omitempty"`
	// Mesh has the members that the server must reach over the cluster's mesh; nil if there is none.
	Mesh *Mesh `json:"mesh,omitempty"`
}

// JoinLeader is the leader of a cluster. It must be able to connect to a joining server, and the server to it.
type JoinLeader struct {
	Name    string `json:"name"`
	Address string `json:"address"`
}

// JoinEntity is a storage pool or network that a joining server has to make on its machine.
type JoinEntity struct {
	// ID is the ID of the cluster's row.
	ID string `json:"id"`
	// Kind is "storage-pool" or "network". Project is the project of a network.
	Kind    string `json:"kind"`
	Project string `json:"project,omitempty"`
	Name    string `json:"name"`
	// Type is the pool's driver or the network's type.
	Type string `json:"type"`
	// Config has the cluster-wide keys.
	Config ConfigMap `json:"config"`
	// Mark is not used. Former has the markers of the pool.
	Mark string `json:"mark,omitempty"`
	// Former describes the pool on the members that had the server's name, newest first.
	Former []FormerPool `json:"former,omitempty"`
	// Contents names the instances and volumes that the cluster has recorded in the pool for those members.
	Contents []string `json:"contents,omitempty"`
	// Peers are the members of an overlay, in the order in which they joined.
	Peers []OverlayPeer `json:"peers,omitempty"`
}

// An OverlayPeer is a member of an overlay network.
type OverlayPeer struct {
	// Address is the member's cluster address, and Tunnel the IP address of its tunnel, if it has one.
	Address string `json:"address"`
	Tunnel  string `json:"tunnel,omitempty"`
}

// FormerPool is a storage pool on the disks of an offline or former member.
type FormerPool struct {
	// Mark is the member ID in the pool's on-disk marker.
	Mark string `json:"mark"`
	// Config has the member-specific keys.
	Config ConfigMap `json:"config,omitempty"`
}
