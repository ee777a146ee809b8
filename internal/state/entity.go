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
)

// Kinds of entities.
const (
	EntityPool    = "storage-pool"
	EntityNetwork = "network"
	EntityVolume  = "storage-volume"
)

// These are the statuses of an entity on one member, as the protocol names them.
const (
	EntityPending     = "Pending"
	EntityCreated     = "Created"
	EntityErrored     = "Errored"
	EntityUnavailable = "Unavailable"
)

// An Entity is something that members make on their machines: a storage pool, a network or a storage volume. The row
// says what is wanted, and each member reports what it has made of it.
type Entity struct {
	// ID is a UUID that the first proposer has chosen. It is never used again.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Project is that of a network or volume; empty for pools.
	Project string `json:"project,omitempty"`
	// Pool is the name of the pool that a volume lies on; empty for others.
	Pool string `json:"pool,omitempty"`
	Name string `json:"name"`
	// Type is the pool's driver, the network's type, or the volume's content type.
	Type        string `json:"type"`
	Description string `json:"description,omitempty"`
	// Config has the cluster-wide keys.
	Config map[string]string `json:"config,omitempty"`
	// Revision is the number of the state that members must make true, from 1. It goes up with every change of Name
	// or of a configuration.
	Revision uint64 `json:"revision"`
	// Made is false after the first step of a two-step creation: members do nothing until the second step.
	Made bool `json:"made"`
	// Deleting is true from the deletion until each member has reported that nothing is left on it. The name is free
	// meanwhile.
	Deleting  bool      `json:"deleting,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	// Members has the part of each member, by member ID. A pool or network that is made has parts of all active
	// members, a volume has one part.
	Members map[string]EntityMember `json:"members"`
	// Unshown has the cluster-wide settings that clients do not see in a member's part, by member ID, because the part
	// was last written without them. They hold for the member all the same. Each is a key or Description.
	Unshown map[string][]string `json:"unshown,omitempty"`
	// Trial is a change that some members still have to carry out, and that is taken back if one of them cannot.
	Trial *Trial `json:"trial,omitempty"`
	// Refusals has the last changes that were taken back, the latest at the end.
	Refusals []Refusal `json:"refusals,omitempty"`
}

// Description stands for an entity's description among the keys of Entity.Unshown.
const Description = "description"

// EntityMember is an entity on one member.
type EntityMember struct {
	// Config has the keys that are specific to the member.
	Config map[string]string `json:"config,omitempty"`
	Status string            `json:"status"`
	// Reason says why it is EntityErrored or EntityUnavailable.
	Reason string `json:"reason,omitempty"`
	// Revision is the one that Status is about. If it is below Entity.Revision, the member has work to do.
	Revision uint64 `json:"revision,omitempty"`
	// Unmade is true if the member could not make the entity and has nothing of it. Its configuration can be
	// corrected until the entity is created once more.
	Unmade bool `json:"unmade,omitempty"`
	// Mark is the ID of a former member that this one has replaced. That member's disks may still be there, with
	// pools and volumes that are marked with its ID.
	Mark string `json:"mark,omitempty"`
}

// An EntityAnswer is the result of a command that makes, changes or deletes an entity. It says which entity that is,
// and from which revision on the change holds. The tables have everything else.
type EntityAnswer struct {
	ID       string `json:"id"`
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Revision uint64 `json:"revision"`
	Made     bool   `json:"made,omitempty"`
}

// Answer returns the result of a command after which the entity is as in e.
func (e *Entity) Answer() EntityAnswer {
	return EntityAnswer{ID: e.ID, Kind: e.Kind, Name: e.Name, Revision: e.Revision, Made: e.Made}
}

// entityAnswer returns the result of a command about e. As long as a member knows only command version 1, it is the
// whole row, which has the same keys.
func (tx *transaction) entityAnswer(e *Entity) any {
	if !tx.knows(2) {
		return e
	}
	return e.Answer()
}

// entityTable has the entities of all kinds. A row that is being deleted does not occupy its name any more.
var entityTable = &table[Entity]{
	name:  "entity",
	topic: topicEntities,
	noted: true,
	indexes: []index[Entity]{
		{name: primary, key: func(e *Entity) string { return e.ID }},
		{name: "name", key: func(e *Entity) string { return keyIf(!e.Deleting, e.nameKey()) }},
		{name: "place", key: (*Entity).place, many: true},
		{name: "pool", key: func(e *Entity) string { return e.Pool }, many: true}, // volumes, by their pool
	},
	count: func(c *counts, e *Entity, n int) {
		if e.Kind == EntityVolume {
			c.volumes += n
		} else {
			c.entities += n
		}
	},
	follow: (*transaction).noteUsage,
}

// separator stands between the parts of a key. No name has a control character.
const separator = "\x01"

// place returns a key that orders entities by kind, project, pool and name.
func (e *Entity) place() string { return place(e.Kind, e.Project, e.Pool, e.Name) }

func place(kind, project, pool, name string) string {
	return strings.Join([]string{kind, project, pool, name}, separator)
}

// Clone returns a copy that may be changed.
func (e *Entity) Clone() *Entity {
	c := *e
	c.Config, c.Unshown = maps.Clone(e.Config), maps.Clone(e.Unshown)
	c.Members = make(map[string]EntityMember, len(e.Members))
	for _, id := range e.memberIDs() {
		part := e.Members[id]
		part.Config = maps.Clone(part.Config)
		c.Members[id] = part
	}
	return &c
}

// leave removes what a member has of the entity.
func (e *Entity) leave(member string) {
	delete(e.Members, member)
	delete(e.Unshown, member)
}

// Hash is a SHA-256 of what "entity.update" writes, in hex; see EntityUpdate.Expect.
func (e *Entity) Hash() string {
	own := map[string]map[string]string{}
	for _, id := range e.memberIDs() {
		own[id] = withoutEmpty(e.Members[id].Config)
	}
	return hashOf(e.ID, e.Description, withoutEmpty(e.Config), own)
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
	return entityTable.begins(txn, "place", kind+separator)
}

// EntitiesIn returns the entities of a kind in exactly that project, in the same way as Entities.
func (v *View) EntitiesIn(kind, project string) []*Entity { return entitiesIn(v.txn, kind, project) }

func entitiesIn(txn *memdb.Txn, kind, project string) []*Entity {
	return entityTable.begins(txn, "place", kind+separator+project+separator)
}

// Pool returns the pool of that name. If there is none, it returns a pool that is being deleted and that a member
// could not remove.
func (v *View) Pool(name string) (*Entity, bool) { return shownEntity(v.txn, EntityPool, "", name) }

// Network returns the network of that name in exactly that project. It finds a deleted one in the same way as Pool.
func (v *View) Network(project, name string) (*Entity, bool) {
	return shownEntity(v.txn, EntityNetwork, project, name)
}

func shownEntity(txn *memdb.Txn, kind, project, name string) (*Entity, bool) {
	at := place(kind, project, "", name)
	if e, ok := entityTable.get(txn, "name", at); ok {
		return e, true
	}
	for _, e := range entityTable.list(txn, "place", at) {
		if e.HasFailed() {
			return e, true
		}
	}
	return nil, false
}

// HasFailed reports whether a member could not make or remove its part.
func (e *Entity) HasFailed() bool {
	return slices.ContainsFunc(e.memberIDs(), func(id string) bool { return e.Members[id].Status == EntityErrored })
}

// memberIDs returns the IDs of the members that have a part, in order.
func (e *Entity) memberIDs() []string { return slices.Sorted(maps.Keys(e.Members)) }

// words returns the entity's kind in words for people; sentence returns it for the beginning of a sentence.
func (e *Entity) words() string { return strings.ReplaceAll(e.Kind, "-", " ") }

func (e *Entity) sentence() string { return strings.ToUpper(e.Kind[:1]) + e.words()[1:] }

// short returns the word for a pool or network in the protocol's texts about missing parts.
func (e *Entity) short() string {
	if e.Kind == EntityPool {
		return "Pool"
	}
	return "Network"
}

// typeWord returns what people call the entity's type.
func (e *Entity) typeWord() string {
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
