package localstore

import (
	"maps"
	"slices"
	"time"
)

// A Replica identifies a local database: this member's copy of the replicated store, with its Raft log.
type Replica struct {
	// ID is the Raft server ID: new at every join, never reused.
	ID string `json:"id"`
	// Dir is the name of its directory under database/global/.
	Dir string `json:"dir"`
	// ClusterID is the cluster that the local database is of.
	ClusterID string `json:"cluster_id"`
	// Incarnation is that of the cluster, as the local database last had it; 0 if it is not known. Each recovery of a cluster
	// begins a new one.
	Incarnation int `json:"incarnation,omitempty"`
}

// An Exclusion records that this member was fenced or removed, and why.
type Exclusion struct {
	// Reason is a reason code of the API. Message and Hint are for people.
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	Hint    string    `json:"hint,omitempty"`
	Since   time.Time `json:"since"`
	// Final is set when the cluster has said that this member cannot follow it.
	Final bool `json:"final,omitempty"`
}

// A Move is the new address of a member. It counts only while the member's row still has the address From.
type Move struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// A Readmission is set when an excluded member has taken over the state of its recovered cluster, and has yet to ask
// the cluster to count it again. Incarnation, Index and Term are those of the last entry that the member had applied
// before. Recovery is the ID of the recovery that began that incarnation.
type Readmission struct {
	Incarnation int    `json:"incarnation"`
	Recovery    string `json:"recovery,omitempty"`
	Index       uint64 `json:"index"`
	Term        uint64 `json:"term"`
}

// A JoinRecord says that a join has begun. It has all that is needed to go on with it.
type JoinRecord struct {
	// Replica is the new local database, which fills beside the current one.
	Replica Replica `json:"replica"`
	// Name and Address are those under which this server was admitted.
	Name    string `json:"name"`
	Address string `json:"address"`
	// ClusterCert is the certificate that the cluster's members show, in PEM.
	ClusterCert string `json:"cluster_cert"`
	// Contact is the address of the member that this server asked for admission. Peers are the members that the answer
	// named.
	Contact string    `json:"contact"`
	Peers   []Peer    `json:"peers"`
	Started time.Time `json:"started"`
	// Activating is set before this server asks the cluster to count it as a member. From then on only the cluster
	// knows whether it does.
	Activating bool `json:"activating"`
	// Active is set once a server that imports its data knows that it is a member. The others then reach it in the mesh by its Number.
	Active bool `json:"active,omitempty"`
	Number int  `json:"number,omitempty"`
	// KeepsData is true if this server joins or rejoins with its data, which the join must keep.
	KeepsData bool `json:"returning,omitempty"`
	// Committing is set before a join with a plan changes this host. From then on the join can only be completed.
	Committing bool `json:"committing,omitempty"`
}

func (j *JoinRecord) clone() *JoinRecord {
	if j == nil {
		return nil
	}
	c := *j
	c.Peers = slices.Clone(j.Peers)
	return &c
}

// A Peer is another member as this one last knew it. It is enough to reach and recognize the member before the local database
// can be read.
type Peer struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Address string `json:"address"`
	// Certificate is the PEM of the peer's own certificate.
	Certificate string `json:"certificate"`
	Voter       bool   `json:"voter"`
}

// A Removal says that this server was removed from its cluster, and has not joined or formed another one since.
type Removal struct {
	// Replica is the ID of the member that was removed, and Name its name.
	Replica string    `json:"replica"`
	Name    string    `json:"name"`
	At      time.Time `json:"at"`
	// Graceful is true if the server becomes an empty standalone server by itself. Otherwise its data are kept until
	// somebody resets it.
	Graceful bool `json:"graceful"`
}

// A Resource is the record of what this host has, or may have, of one entity of the cluster. It is enough to remove the
// entity when the cluster's row is gone.
type Resource struct {
	// ID is the entity's.
	ID string `json:"id"`
	// Owner is the ID of the local database that the entity was created for.
	Owner string `json:"owner"`
	// Kind, Project, Pool, Name and Type are those that the entity had when it was created.
	Kind    string `json:"kind"`
	Project string `json:"project,omitempty"`
	Pool    string `json:"pool,omitempty"`
	Name    string `json:"name"`
	Type    string `json:"type"`
	// Config has all its keys, the cluster's and this member's.
	Config map[string]string `json:"config,omitempty"`
	// Revision is the revision of the entity that was created.
	Revision uint64 `json:"revision"`
	// Done is false while the entity is being created. Then half of it may be there.
	Done bool `json:"done"`
	// Mark is the ID of a former member, if this server has found the entity on that member's disk and has not created it.
	// The mark on the disk has this ID. Empty means that the mark has the ID Owner.
	Mark string `json:"mark,omitempty"`
	// Used is true once this server has used, as a member, an entity that it has found on a disk. Until then the entity
	// stays on the disk if the join fails.
	Used bool `json:"used,omitempty"`
	// Retention applies once Owner is a former local database. It is recorded before the local database is replaced.
	Retention Retention `json:"fate,omitempty"`
	// ReservedFor is the ID of the row to which a join has failed to transfer this network. Its namesake must not take it over.
	ReservedFor string `json:"reserved_for,omitempty"`
}

// A Retention says what happens to an entity of a former local database. With the zero value, it is removed unless it holds data.
type Retention string

const (
	// RetentionKeep leaves the entity as it is.
	RetentionKeep Retention = "keep"
	// RetentionDiscard removes the entity with its data. It records an administrator's request.
	RetentionDiscard Retention = "discard"
)

func (m Resource) clone() Resource {
	m.Config = maps.Clone(m.Config)
	return m
}
