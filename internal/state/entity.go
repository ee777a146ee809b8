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

// Kinds of entities.
const (
	EntityPool    = "storage-pool"
	EntityNetwork = "network"
	EntityVolume  = "storage-volume"
)

// An EntityStatus is the status of an entity on one member.
type EntityStatus string

// These are the statuses of an entity on one member, as the protocol names them.
const (
	EntityPending     EntityStatus = "Pending"
	EntityCreated     EntityStatus = "Created"
	EntityErrored     EntityStatus = "Errored"
	EntityUnavailable EntityStatus = "Unavailable"
)

// An Entity is a resource that members create on their hosts: a storage pool, a network or a storage volume. The row
// holds the desired state, and the observed state that each member reports.
type Entity struct {
	// ID is a UUID chosen by the first proposer. It is never reused.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Project is that of a network or volume; empty for pools.
	Project string `json:"project,omitempty"`
	// Pool is the name of a volume's pool; empty for other kinds.
	Pool string `json:"pool,omitempty"`
	Name string `json:"name"`
	// Type is the pool's driver, the network's type, or the volume's content type.
	Type        string `json:"type"`
	Description string `json:"description,omitempty"`
	// Config holds the cluster-wide keys.
	Config map[string]string `json:"config,omitempty"`
	// Revision numbers the desired state, from 1. It increases with every change of Name or of a configuration.
	Revision uint64 `json:"revision"`
	// Created is false after the first step of a two-step creation: members do nothing until the second step.
	Created bool `json:"made"`
	// Filling is true while a copy or an import writes a new volume. Its member's report of EntityCreated clears it.
	Filling bool `json:"filling,omitempty"`
	// Deleting is true from the deletion until each member has reported that nothing is left on it. The name is free
	// meanwhile.
	Deleting  bool      `json:"deleting,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	// Members holds each member's part, by member ID. A created pool or network has a part for every host; a
	// volume has one part.
	Members map[string]EntityMember `json:"members"`
	// Hidden lists, by member ID, the cluster-wide settings that clients do not see in a member's part, because the
	// part was last written without them. They still apply to the member. Each is a key or Description.
	Hidden map[string][]string `json:"unshown,omitempty"`
	// PendingChange is a change that some members have yet to apply. It is rolled back if one of them fails.
	PendingChange *PendingChange `json:"trial,omitempty"`
	// Rollbacks holds the most recent changes that were rolled back, oldest first.
	Rollbacks []Rollback `json:"refusals,omitempty"`
	// Replacement is set while a volume is restored together with an instance. Command version 4 introduced it.
	Replacement VolumeReplacement `json:"replacement,omitzero"`
}

// Description stands for an entity's description among the keys of Entity.Hidden.
const Description = "description"

// EntityMember is an entity on one member.
type EntityMember struct {
	// Config holds the keys that are specific to the member.
	Config map[string]string `json:"config,omitempty"`
	Status EntityStatus      `json:"status"`
	// Reason says why it is EntityErrored or EntityUnavailable.
	Reason string `json:"reason,omitempty"`
	// Revision is the revision that Status refers to. If it is below Entity.Revision, the member must reconcile.
	Revision uint64 `json:"revision,omitempty"`
	// NotCreated is true if creation failed on the member and left nothing behind. The configuration can be corrected
	// until creation is retried.
	NotCreated bool `json:"unmade,omitempty"`
	// Failed is true, with EntityUnavailable, if a probe has shown that the disk of a pool has failed. It is false for a
	// pool that cannot be mounted, and for one that is full or slow.
	Failed bool `json:"failed,omitempty"`
	// NoData is true, with EntityUnavailable, if the member has not found a volume that it has inherited; see View.LacksData.
	// Command version 4 introduced it.
	NoData bool `json:"no_data,omitempty"`
	// Mark is the ID of a former member that this one has replaced. That member's disks may still be there, with
	// pools and volumes that are marked with its ID.
	Mark string `json:"mark,omitempty"`
}

// An EntityResult is the result of a command that creates, changes or deletes an entity. It identifies the entity and
// the first revision that includes the change. Everything else is in the tables.
type EntityResult struct {
	ID       string `json:"id"`
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Revision uint64 `json:"revision"`
	Created  bool   `json:"made,omitempty"`
}

// Result returns the result of a command that left the entity as e.
func (e *Entity) Result() EntityResult {
	return EntityResult{ID: e.ID, Kind: e.Kind, Name: e.Name, Revision: e.Revision, Created: e.Created}
}

// entityResult returns the result of a command about e. While any member supports only command version 1, it is the
// whole row, which has the same keys.
func (tx *readTx) entityResult(e *Entity) any {
	if !tx.has(featureBoundedResults) {
		return e
	}
	return e.Result()
}

// entityTable holds the entities of all kinds. A row that is being deleted does not occupy its name any more.
var entityTable = &table[Entity]{
	name:    "entity",
	topic:   topicEntities,
	tracked: true,
	parent:  true,
	indexes: []index[Entity]{
		{name: primary, key: func(e *Entity) string { return e.ID }},
		{name: "name", key: func(e *Entity) string { return keyIf(!e.Deleting, e.nameKey()) }},
		{name: "place", key: (*Entity).sortKey, many: true},
		{name: "pool", key: func(e *Entity) string { return e.Pool }, many: true}, // volumes, by their pool
		{name: "replacement", key: func(e *Entity) string { return e.Replacement.Instance }, many: true},
	},
	count: func(c *counts, e *Entity, n int) {
		if e.Kind == EntityVolume {
			c.volumes += n
		} else {
			c.entities += n
		}
	},
	charges: entityCharges,
	derive:  (*transaction).accountVolume,
	member:  custom[Entity]("leaveEntities", "inheritEntities", "inheritVolumes", "awaitMember"),
	project: custom[Entity]("checkEmpty"),
}

// separator separates the parts of a key. No name contains a control character.
const separator = "\x01"

// sortKey returns a key that orders entities by kind, project, pool and name.
func (e *Entity) sortKey() string { return sortKey(e.Kind, e.Project, e.Pool, e.Name) }

func sortKey(kind, project, pool, name string) string {
	return strings.Join([]string{kind, project, pool, name}, separator)
}

// Clone returns a mutable copy.
func (e *Entity) Clone() *Entity {
	c := *e
	c.Config = maps.Clone(e.Config)
	c.Hidden = maps.Clone(e.Hidden)
	c.Members = make(map[string]EntityMember, len(e.Members))
	for _, id := range e.memberIDs() {
		part := e.Members[id]
		part.Config = maps.Clone(part.Config)
		c.Members[id] = part
	}
	return &c
}

// removeMember removes a member's part of the entity.
func (e *Entity) removeMember(member string) {
	delete(e.Members, member)
	delete(e.Hidden, member)
}

// Hash is a SHA-256 of what "entity.update" writes, in hex; see EntityUpdate.Expect.
func (e *Entity) Hash() string {
	own := collect.MapValues(e.Members, func(part EntityMember) map[string]string { return WithoutEmpty(part.Config) })
	return hashOf(e.ID, e.Description, WithoutEmpty(e.Config), own)
}

// hashOf returns a SHA-256 of values, in hex. Maps are written in the order of their keys.
func hashOf(values ...any) string {
	data, err := json.Marshal(values)
	must(err)
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Entity returns the entity with that ID, even if it is being deleted.
func (v *View) Entity(id string) (*Entity, bool) { return entityTable.get(v.txn, primary, id) }

// Entities returns all entities of a kind, including those that are being deleted, ordered by project, pool, name and
// ID.
func (v *View) Entities(kind string) []*Entity { return entitiesOf(v.txn, kind) }

func entitiesOf(txn *memdb.Txn, kind string) []*Entity {
	return entityTable.withPrefix(txn, "place", kind+separator)
}

// EntitiesIn returns the entities of a kind in exactly that project, in the same way as Entities.
func (v *View) EntitiesIn(kind, project string) []*Entity { return entitiesIn(v.txn, kind, project) }

func entitiesIn(txn *memdb.Txn, kind, project string) []*Entity {
	return entityTable.withPrefix(txn, "place", kind+separator+project+separator)
}

// Pool returns the pool of that name. If there is none, it returns a pool that is being deleted and that a member
// could not remove.
func (v *View) Pool(name string) (*Entity, bool) { return visibleEntity(v.txn, EntityPool, "", name) }

// Network returns the network of that name in exactly that project. It finds a deleted one in the same way as Pool.
func (v *View) Network(project, name string) (*Entity, bool) {
	return visibleEntity(v.txn, EntityNetwork, project, name)
}

func visibleEntity(txn *memdb.Txn, kind, project, name string) (*Entity, bool) {
	at := sortKey(kind, project, "", name)
	if e, ok := entityTable.get(txn, "name", at); ok {
		return e, true
	}
	return collect.Find(entityTable.list(txn, "place", at), (*Entity).HasFailed)
}

// HasFailed reports whether a member failed to create or remove its part.
func (e *Entity) HasFailed() bool {
	return slices.ContainsFunc(e.memberIDs(), func(id string) bool { return e.Members[id].Status == EntityErrored })
}

// memberIDs returns the IDs of the members that have a part, in order.
func (e *Entity) memberIDs() []string { return slices.Sorted(maps.Keys(e.Members)) }

// kindName returns the entity's kind for messages; kindTitle returns it capitalized.
func (e *Entity) kindName() string { return strings.ReplaceAll(e.Kind, "-", " ") }

func (e *Entity) kindTitle() string { return strings.ToUpper(e.Kind[:1]) + e.kindName()[1:] }

// shortKind returns the word for a pool or network in the protocol's messages about missing parts.
func (e *Entity) shortKind() string {
	if e.Kind == EntityPool {
		return "Pool"
	}
	return "Network"
}

// typeLabel returns the term for the entity's type in messages.
func (e *Entity) typeLabel() string {
	if e.Kind == EntityPool {
		return "driver"
	}
	return "type"
}

// url returns the entity's URL in the API, as events name it. The URL of a volume does not say on which member it is.
func (e *Entity) url() string {
	switch e.Kind {
	case EntityPool:
		return source("/1.0/storage-pools", e.Name)
	case EntityVolume:
		return api.StorageVolumeURL(e.Pool, e.Name, e.Project, "")
	}
	return api.InProject(source("/1.0/networks", e.Name), e.Project)
}

// emitEntity adds a lifecycle event about e, such as "created"; context may be nil.
func (tx *transaction) emitEntity(e *Entity, what string, context map[string]any) {
	if e.Kind == EntityVolume {
		context = tx.volumeContext(e, what, context)
	}
	tx.add(Event{Action: e.Kind + "-" + what, Source: e.url(), Project: e.Project, Context: context})
}
