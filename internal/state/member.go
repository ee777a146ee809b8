package state

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// DefaultGroup is the group that every new member is in. DefaultFailureDomain means that a member has no failure
// domain.
const (
	DefaultGroup         = "default"
	DefaultFailureDomain = "default"
)

// A MemberState says whether a member has finished joining.
type MemberState string

// States of a member.
const (
	// MemberActive is a full member.
	MemberActive MemberState = "active"
	// MemberJoining is a member that was admitted and has not finished joining. It is never shown.
	MemberJoining MemberState = "joining"
)

// Database roles that the planner assigns. Raft's configuration follows them.
const (
	RoleVoter   = "voter"
	RoleStandby = "stand-by"
	RoleSpare   = "spare"
)

// Member is one server of the cluster.
type Member struct {
	// ID is the Raft server ID: a UUID, new at every join, never reused.
	ID string `json:"id"`
	// Number orders members as they were admitted, from 1. It is the member's numeric ID in the protocol. If a join
	// fails, its number stays unused.
	Number int `json:"number"`
	// Name is "none" while standalone.
	Name string `json:"name"`
	// Address is host:port; empty while standalone.
	Address string `json:"address"`
	// Certificate is the PEM of the server's own certificate, and Fingerprint its SHA-256. The other members trust
	// the server because of this row.
	Certificate string `json:"certificate"`
	Fingerprint string `json:"fingerprint"`
	// Former is the fingerprint of the member's previous certificate. It is accepted while the member may still present
	// it, and cleared afterwards.
	Former string `json:"former,omitempty"`
	// Endorsements lead from the member's earlier certificates to the current one, oldest first. Members that have
	// not applied the current one's entry yet need them.
	Endorsements []Endorsement `json:"endorsements,omitempty"`
	Architecture string        `json:"architecture"`
	// CommandVersion is the newest that this member can apply.
	CommandVersion int         `json:"command_version"`
	State          MemberState `json:"state"`
	// Token is the hash of the token that admitted it; empty for the first member.
	Token string `json:"token,omitempty"`
	// Replacing is the ID of the member that a joining one replaces. The joining one may then have that member's name
	// and address.
	Replacing string `json:"replacing,omitempty"`
	// JoinDeadline is when an unresponsive joining member may be removed.
	JoinDeadline time.Time `json:"join_deadline,omitzero"`
	JoinedAt     time.Time `json:"joined_at,omitzero"`
	// Witness is true for a member that only takes part in Raft. Command version 3 introduced it.
	Witness bool `json:"witness,omitempty"`
	// Role is the desired database role: RoleVoter, RoleStandby or RoleSpare.
	Role string `json:"role"`
	// Offline is true if the leader has found the member to be offline. Since says when that changed, and Reason why;
	// it is "" while the member is online.
	Offline bool      `json:"offline"`
	Since   time.Time `json:"since,omitzero"`
	Reason  string    `json:"reason,omitempty"`
	// Roles holds the roles that an administrator assigned: event-hub, ovn-chassis, database-client.
	Roles         []string          `json:"roles,omitempty"`
	FailureDomain string            `json:"failure_domain"`
	Description   string            `json:"description"`
	Config        map[string]string `json:"config,omitempty"`
	Groups        []string          `json:"groups"`
	// MaintenanceSince is when the member entered its state of Maintenance.
	Maintenance      MaintenanceState `json:"maintenance,omitempty"`
	MaintenanceSince time.Time        `json:"maintenance_since,omitzero"`
	// MaintenanceMode is MemberMaintenance.Mode of the evacuation.
	MaintenanceMode string `json:"maintenance_mode,omitempty"`
	// AutoEvacuation is empty unless the member is in a maintenance that no user or rollout has asked for. It is set from command
	// version 6 on.
	AutoEvacuation AutoEvacuation `json:"auto_evacuation,omitempty"`
	// Stopping is set by a member that is about to stop, and unset at its next start. Another member that can do so
	// takes over its database role.
	Stopping bool `json:"stopping,omitempty"`
	// ShutDown says that the member stops its containers too. A holder sets it when it begins that, and others together with Stopping.
	// It is set from command version 6 on.
	ShutDown bool `json:"shut_down,omitempty"`
	// Removal is set while the member is being removed; nil otherwise.
	Removal *Removal `json:"removal,omitempty"`
	// Fenced is the incarnation since which the member is fenced, because a recovery excluded it; otherwise 0. Its row
	// stays until the member is removed or replaced.
	Fenced int `json:"fenced,omitempty"`
	// MeshKeys are zero until the cluster has had a mesh. MeshInvited is the address of the token with which the member has joined
	// a mesh. The member keeps it, so that the connections of its join continue. Command version 5 introduced both.
	MeshKeys    MeshKeys `json:"mesh_keys,omitzero"`
	MeshInvited string   `json:"mesh_invited,omitempty"`
	// MeshPending is set from a member's entry into the mesh until it has tested its links and its firewall. Command version 6
	// introduced it.
	MeshPending bool `json:"mesh_pending,omitempty"`
	// MeshLost is set while a member that has had links in the mesh reaches no other host there. Unlike MeshPending, it cancels no
	// takeover. Command version 6 introduced it.
	MeshLost bool `json:"mesh_lost,omitempty"`
}

// memberTable holds both active and joining members, so that its indexes keep names, addresses and fingerprints unique
// among all of them.
var memberTable = &table[Member]{
	name:  "member",
	topic: topicMembers,
	indexes: []index[Member]{
		{name: primary, key: func(m *Member) string { return m.ID }},
		{name: "number", key: func(m *Member) string { return ordered(uint64(m.Number)) }},
		{name: "name", key: func(m *Member) string { return keyIf(m.Replacing == "", m.Name) }},
		{name: "address", key: func(m *Member) string { return keyIf(m.Replacing == "", m.Address) }},
		{name: "fingerprint", key: func(m *Member) string { return m.Fingerprint }},
		{name: "former", key: func(m *Member) string { return m.Former }},
	},
}

// Clone returns a mutable copy.
func (m *Member) Clone() *Member {
	c := *m
	c.Roles = slices.Clone(m.Roles)
	c.Groups = slices.Clone(m.Groups)
	c.Config = maps.Clone(m.Config)
	if m.Removal != nil {
		r := *m.Removal
		c.Removal = &r
	}
	return &c
}

// WritableHash is a SHA-256 of what "member.update" writes, in hex; see MemberUpdate.Expect.
func (m *Member) WritableHash() string {
	data, err := json.Marshal([]any{
		append([]string{}, m.Roles...), m.FailureDomain, m.Description, WithoutEmpty(m.Config), append([]string{}, m.Groups...),
	})
	must(err)
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func activeMember(txn *memdb.Txn, id string) (*Member, bool) {
	m, ok := memberTable.get(txn, primary, id)
	return m, ok && m.State == MemberActive
}

// membersIn returns the members in that state, by number.
func membersIn(txn *memdb.Txn, state MemberState) []*Member {
	return slices.DeleteFunc(memberTable.list(txn, "number"), func(m *Member) bool { return m.State != state })
}

// memberRoles holds the roles that an administrator can assign, in the order of the protocol.
var memberRoles = []string{api.RoleEventHub, api.RoleOVNChassis, api.RoleDatabaseClient}

const (
	KindMemberUpdate   = "member.update"
	KindMemberLiveness = "member.liveness"
	KindMemberRole     = "member.role"
)

var memberCommands = []command{
	declare(KindMemberUpdate, applyMemberUpdate, requireAdmin),
	declare(KindMemberLiveness, applyMemberLiveness, requireAdmin),
	declare(KindMemberRole, applyMemberRole, requireAdmin),
}

// MemberUpdate is the body of "member.update": the writable part of a member.
type MemberUpdate struct {
	ID string `json:"id"`
	// Expect, if not empty, is Member.WritableHash as the proposer saw it. The command is rejected with
	// PreconditionFail if that has changed.
	Expect        string            `json:"expect,omitempty"`
	Roles         []string          `json:"roles"`
	FailureDomain string            `json:"failure_domain"`
	Description   string            `json:"description"`
	Config        map[string]string `json:"config"`
	Groups        []string          `json:"groups"`
}

func applyMemberUpdate(tx *transaction, b *MemberUpdate) (any, error) {
	m, ok := activeMember(tx.Txn, b.ID)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if b.Expect != "" && b.Expect != m.WritableHash() {
		return nil, refuse(api.PreconditionFail)
	}
	if err := checkMemberUpdate(tx, b); err != nil {
		return nil, err
	}
	if err := checkWitnessUpdate(m, b); err != nil {
		return nil, err
	}
	m = m.Clone()
	m.Roles = slices.DeleteFunc(slices.Clone(memberRoles), func(r string) bool { return !slices.Contains(b.Roles, r) })
	m.FailureDomain = b.FailureDomain
	m.Description = b.Description
	movesMesh := m.Config[MeshPort] != b.Config[MeshPort] || m.Config[MeshEndpoint] != b.Config[MeshEndpoint]
	m.Config = WithoutEmpty(b.Config)
	m.Groups = sortedGroups(b.Groups)
	memberTable.put(tx, m)
	if movesMesh {
		if err := tx.checkMeshUncaptured(); err != nil {
			return nil, err
		}
	}
	tx.emit("cluster-member-updated", source("/1.0/cluster/members", m.Name), nil)
	return nil, nil
}

// checkMemberUpdate rejects unassignable roles, the role database-client for the last member without it, an empty
// failure domain, a member without a group, groups that do not exist, and configuration that no schema would allow. The
// messages are those of the protocol.
func checkMemberUpdate(tx *transaction, b *MemberUpdate) error {
	for _, r := range b.Roles {
		if !slices.Contains(memberRoles, r) {
			return api.Errorf(api.BadRequest, "Update roles: Invalid cluster role %q", r).
				WithHint("the assignable roles are %s", strings.Join(memberRoles, ", "))
		}
	}
	if slices.Contains(b.Roles, api.RoleDatabaseClient) && tx.othersAreClients(b.ID) {
		return api.Errorf(api.BadRequest, "Assigning the 'database-client' role to all nodes is not allowed").
			WithHint("at least one member must be a voter; remove the role from another member first")
	}
	if b.FailureDomain == "" {
		return api.Errorf(api.BadRequest, "Update failure domain: Failure domain name can't be empty").
			WithHint("the failure domain \"default\" means none")
	}
	if len(b.Groups) == 0 {
		return api.Errorf(api.BadRequest, "Cluster members need to belong to at least one group").
			WithHint("add the member to another group first: incus cluster group add MEMBER GROUP")
	}
	for _, g := range b.Groups {
		if _, ok := groupOf(tx.Txn, g); !ok {
			return api.Errorf(api.NotFound,
				"Update cluster groups: Failed to add member to cluster group: Failed to get cluster group ID: %s not found",
				tx.reworded("Cluster group", "Cluster_group")).
				WithHint("group %q does not exist; see incus cluster group list, or create it: incus cluster group create %s", g, g)
		}
	}
	if n := len(b.Description) + len(b.FailureDomain); n > MaxConfigValue {
		return api.Errorf(api.TooLarge, "Description and failure domain have %d bytes, the limit is %d", n, MaxConfigValue)
	}
	return tx.checkMemberConfig(b.Config)
}

// othersAreClients reports whether all active members other than id have the role database-client.
func (tx *readTx) othersAreClients(id string) bool {
	return !slices.ContainsFunc(membersIn(tx.Txn, MemberActive), func(m *Member) bool {
		return m.ID != id && !slices.Contains(m.Roles, api.RoleDatabaseClient)
	})
}

func (tx *readTx) checkMemberConfig(config map[string]string) error {
	if err := checkConfig(config); err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		switch {
		case strings.HasPrefix(key, "user."):
		case (key == MeshPort || key == MeshEndpoint) && tx.has(featureMesh):
			if err := checkMeshSetting(key, config[key]); err != nil {
				return err
			}
		case key != "scheduler.instance":
			return api.Errorf(api.ConfigInvalid, "Invalid cluster configuration key %q", key)
		case !slices.Contains([]string{"", "all", "group", "manual"}, config[key]):
			return api.Errorf(api.ConfigInvalid, "Invalid cluster configuration key %q value", key).
				WithHint("use all, group or manual")
		}
	}
	return nil
}

// WithoutEmpty returns a copy of config without the keys that are unset; never nil.
func WithoutEmpty(config map[string]string) map[string]string {
	out := collect.Merge(config, nil)
	maps.DeleteFunc(out, func(_, v string) bool { return v == "" })
	return out
}

// IsVolatile reports whether a key is one that the daemon maintains.
func IsVolatile(key string) bool { return strings.HasPrefix(key, "volatile.") }

// WithoutVolatile is WithoutEmpty, and also omits the volatile keys.
func WithoutVolatile(config map[string]string) map[string]string {
	config = WithoutEmpty(config)
	maps.DeleteFunc(config, func(key, _ string) bool { return IsVolatile(key) })
	return config
}

// MemberLiveness is the body of "member.liveness": the leader has seen members go offline or come back.
type MemberLiveness struct {
	Changes []LivenessChange `json:"changes"`
}

// LivenessChange says that a member went offline or came back.
type LivenessChange struct {
	ID      string    `json:"id"`
	Offline bool      `json:"offline"`
	Since   time.Time `json:"since"`
	Reason  string    `json:"reason"`
}

// applyMemberLiveness ignores unknown members: they may have left after the leader's observation.
func applyMemberLiveness(tx *transaction, b *MemberLiveness) (any, error) {
	for _, c := range b.Changes {
		m, ok := memberTable.get(tx.Txn, primary, c.ID)
		if !ok || m.Offline == c.Offline && m.Reason == c.Reason && m.Since.Equal(c.Since) {
			continue
		}
		if !c.Offline {
			tx.followReturn(m)
		}
		m = m.Clone()
		m.Offline, m.Since, m.Reason = c.Offline, c.Since, c.Reason
		memberTable.put(tx, m)
		if m.Offline {
			tx.releaseAll(m.ID)
		}
	}
	return nil, nil
}

// MemberRole is the body of "member.role": the planner gives members other database roles. It is rejected
// with MemberNotFound if one of them is not an active member, and with Conflict if there would be no voter.
type MemberRole struct {
	Changes []RoleChange `json:"changes"`
}

// RoleChange gives a member a database role.
type RoleChange struct {
	ID   string `json:"id"`
	Role string `json:"role"`
}

// applyMemberRole rejects the whole plan if any part of it is invalid. The planner then replans.
func applyMemberRole(tx *transaction, b *MemberRole) (any, error) {
	for _, c := range b.Changes {
		if c.Role != RoleVoter && c.Role != RoleStandby && c.Role != RoleSpare {
			return nil, badRequest("%q is not a database role", c.Role)
		}
		m, ok := activeMember(tx.Txn, c.ID)
		if !ok {
			return nil, refuse(api.MemberNotFound)
		}
		if m.Role != c.Role {
			m = m.Clone()
			m.Role = c.Role
			memberTable.put(tx, m)
		}
	}
	if !slices.ContainsFunc(membersIn(tx.Txn, MemberActive), func(m *Member) bool { return m.Role == RoleVoter }) {
		return nil, api.Errorf(api.Conflict, "the cluster would have no voter")
	}
	return nil, nil
}

// checkAddress rejects a string that cannot be host:port. The proposer has already canonicalized it.
func checkAddress(address string) error {
	if address == "" {
		return api.Errorf(api.AddressInvalid, "Member address must not be empty")
	}
	if err := checkKey("member address", address); err != nil {
		return api.Errorf(api.AddressInvalid, "%v", err)
	}
	return nil
}
