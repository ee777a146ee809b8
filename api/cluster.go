package api

import "time"

// Cluster is GET /1.0/cluster.
type Cluster struct {
	ServerName string `json:"server_name" yaml:"server_name"`
	Enabled    bool   `json:"enabled" yaml:"enabled"`
	// MemberConfig lists the member-specific keys that a joining server must give; never null.
	MemberConfig []ClusterMemberConfigKey `json:"member_config" yaml:"member_config"`
}

// ClusterMemberConfigKey is one member-specific key of a pool or network.
type ClusterMemberConfigKey struct {
	Entity      string `json:"entity" yaml:"entity"`
	Name        string `json:"name" yaml:"name"`
	Key         string `json:"key" yaml:"key"`
	Value       string `json:"value" yaml:"value"`
	Description string `json:"description" yaml:"description"`
}

// ClusterPut is PUT /1.0/cluster: bootstrap, join, or disable.
type ClusterPut struct {
	Cluster `yaml:",inline"`
	// ClusterAddress is an existing member's address. If it is not empty, the request is for a join.
	ClusterAddress string `json:"cluster_address" yaml:"cluster_address"`
	// ClusterCertificate is the certificate that the cluster must present, in PEM.
	ClusterCertificate string `json:"cluster_certificate" yaml:"cluster_certificate"`
	// ServerAddress is the address at which other members reach this server.
	ServerAddress string `json:"server_address" yaml:"server_address"`
	// ClusterToken is the text of a join token.
	ClusterToken string `json:"cluster_token" yaml:"cluster_token"`
	// ClusterCertificatePath names a file, from which the command line reads ClusterCertificate.
	ClusterCertificatePath string `json:"-" yaml:"cluster_certificate_path,omitempty"`
	// ClusterPassword is the cluster's trust password, if there is no token. Incus does not have this field.
	ClusterPassword string `json:"cluster_password,omitempty" yaml:"cluster_password,omitempty"`
	// DiscardMissing lets a server join with a replacement token although it lacks storage pools of its predecessor. The
	// records of the instances and volumes in those pools are deleted. Incus does not have this field.
	DiscardMissing bool `json:"discard_missing,omitempty" yaml:"discard_missing,omitempty"`
	// KeepData lets a standalone server, or the only member of a cluster, join with its instances, volumes and images. Rename gives
	// some of its objects other names, and AllowRestart permits the restart of containers that get another name or subnet. Incus does
	// not have these fields.
	KeepData     bool         `json:"keep_data,omitempty" yaml:"keep_data,omitempty"`
	Rename       []JoinRename `json:"rename,omitempty" yaml:"rename,omitempty"`
	AllowRestart bool         `json:"allow_restart,omitempty" yaml:"allow_restart,omitempty"`
}

// ClusterMembersPost is POST /1.0/cluster/members: ask for a join token.
type ClusterMembersPost struct {
	ServerName string `json:"server_name" yaml:"server_name"`
	// Replace asks for a token that admits a server in place of the offline or former member of that name.
	// Incus does not have this field.
	Replace bool `json:"replace,omitempty" yaml:"replace,omitempty"`
	// Witness asks for a token that admits a witness: a member that votes, and has no instances, storage pools, networks
	// or images. It excludes Replace. Incus does not have this field.
	Witness bool `json:"witness,omitempty" yaml:"witness,omitempty"`
	// MeshEndpoint is where the members of a mesh reach the new server; see SplitMeshEndpoint. Without it, the server must
	// reach them. Incus does not have this field.
	MeshEndpoint string `json:"mesh_endpoint,omitempty" yaml:"mesh_endpoint,omitempty"`
	// MeshPort is the UDP port on which the new server listens in a mesh, and becomes its cluster.mesh_port. Incus does not have
	// this field.
	MeshPort uint16 `json:"mesh_port,omitempty" yaml:"mesh_port,omitempty"`
}

// ClusterMemberPost is POST /1.0/cluster/members/NAME: rename.
type ClusterMemberPost struct {
	ServerName string `json:"server_name" yaml:"server_name"`
}

// ClusterAddressPut is PUT /internal/cluster/address: move a member. Incus does not have this call.
type ClusterAddressPut struct {
	// Address is host:port; the port may be left out.
	Address string `json:"address"`
	// Force accepts an address that the other members do not reach yet.
	Force bool `json:"force,omitempty"`
}

// AddressTrial is GET /internal/cluster/address-trial: whether a server could be a member at an address. Incus does not have this
// call.
type AddressTrial struct {
	// Problem is one of the Address constants, or empty if the server knows none.
	Problem string `json:"problem,omitempty"`
	// Message describes the problem.
	Message string `json:"message,omitempty"`
}

// The problems of an AddressTrial.
const (
	// AddressUnusable says that the server cannot resolve the name, or cannot listen on the port.
	AddressUnusable = "unusable"
	// AddressLoopbackName says that the name has only loopback addresses on this server. Others may resolve it differently.
	AddressLoopbackName = "loopback_name"
	// AddressNotLocal says that no interface has the address. That is a mistake, unless a router translates it.
	AddressNotLocal = "not_local"
)

// ClusterCertificatePut is PUT /1.0/cluster/certificate. Both fields are PEM.
type ClusterCertificatePut struct {
	ClusterCertificate    string `json:"cluster_certificate"`
	ClusterCertificateKey Secret `json:"cluster_certificate_key"`
}

// ServerCertificatePut is PUT /internal/server-certificate. Both fields are PEM.
type ServerCertificatePut struct {
	Certificate string `json:"certificate"`
	Key         Secret `json:"key"`
}

// ClusterMemberPut is the writable part of a member.
type ClusterMemberPut struct {
	Roles         []string  `json:"roles" yaml:"roles"`
	FailureDomain string    `json:"failure_domain" yaml:"failure_domain"`
	Description   string    `json:"description" yaml:"description"`
	Config        ConfigMap `json:"config" yaml:"config"`
	Groups        []string  `json:"groups" yaml:"groups"`
}

// ClusterMember is one member.
type ClusterMember struct {
	ClusterMemberPut `yaml:",inline"`
	ServerName       string `json:"server_name" yaml:"server_name"`
	URL              string `json:"url" yaml:"url"`
	// Database is true for the leader, voters and stand-bys.
	Database     bool   `json:"database" yaml:"database"`
	Status       string `json:"status" yaml:"status"`
	Message      string `json:"message" yaml:"message"`
	Architecture string `json:"architecture" yaml:"architecture"`
	// Silent is true if the member is online, but has stopped answering the leader. Incus does not have this field.
	Silent bool `json:"silent,omitempty" yaml:"silent,omitempty"`
	// Offline is true if the member is offline, and Status shows its maintenance instead. Incus does not have this field.
	Offline bool `json:"offline,omitempty" yaml:"offline,omitempty"`
	// Removing is true while the removal of the member is in progress. Incus does not have this field.
	Removing bool `json:"removing,omitempty" yaml:"removing,omitempty"`
}

// Roles of a member on the wire.
const (
	RoleDatabase        = "database"
	RoleDatabaseLeader  = "database-leader"
	RoleDatabaseStandby = "database-standby"
	RoleDatabaseClient  = "database-client"
	RoleEventHub        = "event-hub"
	RoleOVNChassis      = "ovn-chassis"
	// RoleWitness marks a member that joined as a witness. Incus does not have this role.
	RoleWitness = "witness"
)

// ClusterMemberRole explains a member's database role: GET /internal/cluster/roles. Incus does not have this call.
type ClusterMemberRole struct {
	ServerName string `json:"server_name" yaml:"server_name"`
	// Role is database, database-standby, or empty.
	Role    string `json:"role" yaml:"role"`
	Leader  bool   `json:"leader" yaml:"leader"`
	Message string `json:"message" yaml:"message"`
}

// ClusterLeader is the request and response of POST /internal/cluster/transfer-leader. In the request, Member is the
// desired leader, or empty for any eligible member. In the response, it is the new leader. Incus does not have this
// call.
type ClusterLeader struct {
	Member string `json:"member" yaml:"member"`
}

// ClusterMemberStatePost is POST /1.0/cluster/members/NAME/state: evacuate or restore.
type ClusterMemberStatePost struct {
	Action string `json:"action" yaml:"action"`
	Mode   string `json:"mode" yaml:"mode"`
	// KillAfter, if set, kills a container that has not shut down after that many seconds.
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
}

// ClusterMemberState is GET /1.0/cluster/members/NAME/state.
type ClusterMemberState struct {
	SysInfo      ClusterMemberSysInfo            `json:"sysinfo" yaml:"sysinfo"`
	StoragePools map[string]ResourcesStoragePool `json:"storage_pools" yaml:"storage_pools"`
}

// ClusterMemberSysInfo is a member's sysinfo(2). RAM and swap are bytes, uptime is seconds.
type ClusterMemberSysInfo struct {
	Uptime       int64     `json:"uptime" yaml:"uptime"`
	LoadAverages []float64 `json:"load_averages" yaml:"load_averages"`
	TotalRAM     uint64    `json:"total_ram" yaml:"total_ram"`
	FreeRAM      uint64    `json:"free_ram" yaml:"free_ram"`
	SharedRAM    uint64    `json:"shared_ram" yaml:"shared_ram"`
	BufferRAM    uint64    `json:"buffered_ram" yaml:"buffered_ram"`
	TotalSwap    uint64    `json:"total_swap" yaml:"total_swap"`
	FreeSwap     uint64    `json:"free_swap" yaml:"free_swap"`
	Processes    uint16    `json:"processes" yaml:"processes"`
}

// ClusterGroupPut is the writable part of a cluster group.
type ClusterGroupPut struct {
	Description string    `json:"description" yaml:"description"`
	Members     []string  `json:"members" yaml:"members"`
	Config      ConfigMap `json:"config" yaml:"config"`
}

// ClusterGroupsPost is POST /1.0/cluster/groups: create a cluster group.
type ClusterGroupsPost struct {
	ClusterGroupPut `yaml:",inline"`
	Name            string `json:"name" yaml:"name"`
}

// ClusterGroupPost is POST /1.0/cluster/groups/NAME: rename.
type ClusterGroupPost struct {
	Name string `json:"name" yaml:"name"`
}

// ClusterGroup is a named set of members.
type ClusterGroup struct {
	ClusterGroupPut `yaml:",inline"`
	Name            string   `json:"name" yaml:"name"`
	UsedBy          []string `json:"used_by" yaml:"used_by"`
}

// ClusterMemberJoinToken is the content of a join token, whose text is the base64 of this object's JSON.
type ClusterMemberJoinToken struct {
	ServerName  string   `json:"server_name" yaml:"server_name"`
	Fingerprint string   `json:"fingerprint" yaml:"fingerprint"`
	Addresses   []string `json:"addresses" yaml:"addresses"`
	Secret      string   `json:"secret" yaml:"secret"`
	// ExpiresAt is only for people: the cluster itself knows when the token expires.
	ExpiresAt time.Time `json:"expires_at" yaml:"expires_at"`
	// Mesh is nil unless the cluster has a mesh. Incus does not have this field.
	Mesh *Mesh `json:"mesh,omitempty" yaml:"mesh,omitempty"`
}

// ClusterDatabase is GET /internal/cluster/database: a member's copy of the replicated state. Incus does not have
// this call.
type ClusterDatabase struct {
	// LastIndex is the index of the last entry in the copy's log.
	LastIndex uint64                  `json:"last_index" yaml:"last_index"`
	Members   []ClusterDatabaseMember `json:"members" yaml:"members"`
}

// ClusterDatabaseMember is one member as incusd cluster show lists it.
type ClusterDatabaseMember struct {
	ID      int    `json:"id" yaml:"id"`
	Name    string `json:"name" yaml:"name"`
	Address string `json:"address" yaml:"address"`
	// Role is voter, stand-by or spare.
	Role string `json:"role" yaml:"role"`
}

// ClusterRestored is the response of PUT /internal/cluster/restore. Incus does not have this call.
type ClusterRestored struct {
	// ServerName and Address are those of this server in the restored cluster. For a standalone server they are
	// "none" and "".
	ServerName string `json:"server_name"`
	Address    string `json:"address"`
	// Index is the index of the last change in the backup. CreatedAt is when the backup was taken.
	Index     uint64    `json:"index"`
	CreatedAt time.Time `json:"created_at"`
	// Forgotten are the former members that are not part of the restored cluster.
	Forgotten []string `json:"forgotten"`
	// RevokedTokens are the names for which the backup had a live join token. Such a token may have been used or
	// revoked after the backup.
	RevokedTokens []string `json:"revoked_tokens"`
	// RevokedClientTokens are the names of the clients for which the backup had a live certificate add token.
	RevokedClientTokens []string `json:"revoked_client_tokens,omitempty"`
	// Certificates are trusted again. Some of them may have been removed after the backup.
	Certificates []RestoredCertificate `json:"certificates"`
	// WithoutData are the instances and custom volumes whose data this server has not found, or whose member has not returned.
	WithoutData []RecordWithoutData `json:"without_data,omitempty"`
	// Problems describe the pools, networks and forwards that need the administrator's attention, each with its remedy.
	Problems []string `json:"problems,omitempty"`
}

// RecordWithoutData is an instance or a custom volume of which the cluster has only the definition.
type RecordWithoutData struct {
	// Type is InstanceContainer or VolumeCustom.
	Type    string `json:"type"`
	Project string `json:"project"`
	Pool    string `json:"pool"`
	Name    string `json:"name"`
	// Location is the name of the member that had the data.
	Location string `json:"location"`
}

// String names the record in messages.
func (r RecordWithoutData) String() string {
	text := "instance " + r.Name
	if r.Type == VolumeCustom {
		text = "volume " + r.Pool + "/" + r.Name
	}
	if r.Project != DefaultProject {
		text += " in project " + r.Project
	}
	return text
}

// RestoredCertificate is the certificate of a client that a restored cluster trusts.
type RestoredCertificate struct {
	Fingerprint string `json:"fingerprint"`
	Name        string `json:"name"`
	Type        string `json:"type"`
}
