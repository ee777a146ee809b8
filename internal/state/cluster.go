package state

import (
	"cmp"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/state/lease"
)

// Standalone is the name of the only member while clustering is not enabled.
const Standalone = "none"

// Cluster is the singleton row that describes the cluster.
type Cluster struct {
	// ID is a UUID generated with the store. Incarnation counts recoveries, from 1.
	ID          string `json:"id"`
	Incarnation int    `json:"incarnation"`
	// Enabled is false for a standalone server, which is a cluster of one without a name.
	Enabled bool `json:"enabled"`
	// BootstrapID differs even between clusters whose first members came from one disk image, which share ID and that member's
	// ID. It survives a restore and, once a second member has joined, a repeated bootstrap. It is empty if the cluster was
	// bootstrapped before command version 5.
	BootstrapID string `json:"bootstrap_id,omitempty"`
	// Certificate and Key are the PEM of the cluster's key pair; empty while standalone.
	Certificate string `json:"certificate,omitempty"`
	Key         string `json:"key,omitempty"`
	// Supplied is true if an administrator supplied the certificate, false if it was generated.
	Supplied bool `json:"supplied,omitempty"`
	// Fingerprint is that of Certificate; empty until the certificate is replaced for the first time.
	Fingerprint string `json:"fingerprint,omitempty"`
	// Endorsements lead from earlier certificates to the current one, oldest first.
	Endorsements []Endorsement `json:"endorsements,omitempty"`
	// RotateKey is set when a departed member must lose access to the cluster key. The leader then generates a new one.
	RotateKey bool `json:"rotate_key,omitempty"`
	// KeyExposedTo names the latest members that were removed by force since the last rotation of Key. Their disks still have it.
	// Command version 6 introduced it, and Revocations.
	KeyExposedTo []string    `json:"key_exposed_to,omitempty"`
	Revocations  Revocations `json:"revocations,omitzero"`
	// Restored is true if the cluster was restored from a backup. Command version 3 introduced it.
	Restored bool `json:"restored,omitempty"`
	// Gap is that of the latest restore. Command version 5 introduced it.
	Gap Gap `json:"gap,omitzero"`
	// BackupOrigin marks this cluster's backups in a repository. Unlike ID, it survives a restore. Command version 4 introduced it.
	BackupOrigin string `json:"backup_origin,omitempty"`
	// LeaseSeq is the sequence number of the leases of instances without a replication. Command version 3 introduced it.
	LeaseSeq uint64 `json:"lease_seq,omitempty"`
	// LongestTimeout is the longest that cluster.failover_timeout has been, and at least the default. Command version 4
	// introduced it.
	LongestTimeout lease.Timeout `json:"longest_timeout,omitempty"`
	// Election is the automatic value of cluster.election_timeout; 0 on a LAN. Command version 5 introduced it.
	Election time.Duration `json:"election,omitempty"`
	// MeshEpoch counts the rotations of the cluster's key, after each of which the members replace their WireGuard keys. Command
	// version 5 introduced it.
	MeshEpoch int `json:"mesh_epoch,omitempty"`
	// NextNumber is the wire number of the next member.
	NextNumber int `json:"next_number"`
	// Leader and Term are those of the last "leader.elected".
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// clusterTable holds one row, or none before the first command.
var clusterTable = &table[Cluster]{
	name:    "cluster",
	topic:   topicMembers,
	indexes: []index[Cluster]{{name: primary, key: func(*Cluster) string { return "" }}},
}

func clusterOf(txn *memdb.Txn) Cluster {
	c, ok := clusterTable.get(txn, primary, "")
	if !ok {
		return Cluster{}
	}
	return *c
}

const (
	KindClusterInit   = "cluster.init"
	KindClusterEnable = "cluster.enable"
	KindLeaderElected = "leader.elected"
	KindLeaderSweep   = "leader.sweep"
)

var clusterCommands = []command{
	declare(KindClusterInit, applyClusterInit, requireAdmin),
	declare(KindClusterEnable, applyClusterEnable, requireAdmin),
	declare(KindLeaderElected, applyLeaderElected, requireAdmin),
	declare(KindLeaderSweep, applyLeaderSweep, requireAdmin),
}

// ClusterInit is the body of "cluster.init": the first entry of every new store. It is harmless when
// repeated, and rejected with Conflict if the store belongs to another cluster. Only the ID, key pair, architecture
// and command version of Member are used.
type ClusterInit struct {
	ClusterID string `json:"cluster_id"`
	Member    Member `json:"member"`
}

func applyClusterInit(tx *transaction, b *ClusterInit) (any, error) {
	c := clusterOf(tx.Txn)
	switch {
	case c.ID != "" && c.ID == b.ClusterID:
		return nil, nil // the same start again
	case c.ID != "":
		return nil, api.Errorf(api.Conflict, "the store belongs to cluster %s already", c.ID)
	}
	if err := checkFounding(b.ClusterID, b.Member.ID, b.Member.Fingerprint); err != nil {
		return nil, err
	}
	memberTable.put(tx, firstMember(tx, b.Member))
	c.ID, c.Incarnation, c.NextNumber = b.ClusterID, 1, 2
	clusterTable.put(tx, &c)
	return nil, nil
}

// firstMember returns the row of the member that created the store. It is a voter, because there is no other member.
func firstMember(tx *transaction, m Member) *Member {
	return &Member{
		ID: m.ID, Number: 1, Name: Standalone, Certificate: m.Certificate, Fingerprint: m.Fingerprint,
		Architecture: m.Architecture, CommandVersion: m.CommandVersion, State: MemberActive,
		JoinedAt: tx.now, Since: tx.now, Role: RoleVoter, FailureDomain: DefaultFailureDomain, Groups: []string{DefaultGroup},
	}
}

// ClusterEnable is the body of "cluster.enable": a standalone server becomes the first member of a
// cluster. It is rejected with AlreadyClustered.
type ClusterEnable struct {
	MemberID    string `json:"member_id"`
	Name        string `json:"name"`
	Address     string `json:"address"`
	Certificate string `json:"certificate"`
	Key         string `json:"key"`
}

func applyClusterEnable(tx *transaction, b *ClusterEnable) (any, error) {
	c := clusterOf(tx.Txn)
	if c.Enabled {
		return nil, api.Errorf(api.AlreadyClustered, "The member is already part of a cluster")
	}
	m, ok := activeMember(tx.Txn, b.MemberID)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if err := api.ValidateMemberName(b.Name); err != nil {
		return nil, err
	}
	if err := checkAddress(b.Address); err != nil {
		return nil, err
	}
	if b.Certificate == "" || b.Key == "" {
		return nil, badRequest("a cluster needs a certificate and its key")
	}
	m = m.Clone()
	m.Name, m.Address = b.Name, b.Address
	memberTable.put(tx, m)
	c.Enabled, c.Certificate, c.Key = true, b.Certificate, b.Key
	hadOthers := c.NextNumber > 2 // before clustering was disabled; they may still rejoin with their data
	if tx.has(featureBootstrapID) && !hadOthers {
		c.BootstrapID = hashOf(b.Certificate, tx.now)
	}
	clusterTable.put(tx, &c)
	if tx.view().HasMesh() {
		if err := tx.switchMesh(); err != nil {
			return nil, err
		}
	}
	tx.emit("cluster-enabled", source("/1.0/cluster", m.Name), nil)
	return nil, nil
}

// LeaderElected is the body of "leader.elected": the first command of each leader. It is rejected with
// Conflict if a later term has begun. It may come before "cluster.init".
type LeaderElected struct {
	ID   string `json:"id"`
	Term uint64 `json:"term"`
}

func applyLeaderElected(tx *transaction, b *LeaderElected) (any, error) {
	c := clusterOf(tx.Txn)
	if err := checkKey("member ID", b.ID); err != nil {
		return nil, err
	}
	switch {
	case b.Term == 0:
		return nil, badRequest("terms count from 1")
	case b.Term < c.Term:
		return nil, api.Errorf(api.Conflict, "term %d is over: member %s leads in term %d", b.Term, c.Leader, c.Term)
	case b.Term == c.Term && b.ID != c.Leader:
		return nil, api.Errorf(api.Conflict, "member %s leads in term %d, and a term has one leader", c.Leader, c.Term)
	case b.Term == c.Term:
		return nil, nil
	}
	c.Leader, c.Term = b.ID, b.Term
	clusterTable.put(tx, &c)
	return nil, nil
}

// LeaderSweep is the body of "leader.sweep". It expires tokens, releases claims past their deadline, and
// deletes old tombstones and warnings that were resolved long ago. It removes the joining members in Lost whose
// deadline has passed.
type LeaderSweep struct {
	Lost []string `json:"lost,omitempty"`
}

// applyLeaderSweep removes lost joining members first. So the token of such a member ends in the same sweep if it has
// expired.
func applyLeaderSweep(tx *transaction, b *LeaderSweep) (any, error) {
	for _, id := range b.Lost {
		m, ok := memberTable.get(tx.Txn, primary, id)
		if ok && m.State == MemberJoining && !tx.now.Before(m.JoinDeadline) {
			tx.endJoin(m)
		}
	}
	tx.sweepTokens()
	tx.sweepWarnings()
	return nil, nil
}

// checkFounding checks the identifiers of a new cluster and of its first member.
func checkFounding(clusterID, memberID, fingerprint string) error {
	return cmp.Or(checkKey("cluster ID", clusterID), checkKey("member ID", memberID), checkKey("fingerprint", fingerprint))
}
