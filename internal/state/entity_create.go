package state

import (
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

const (
	KindEntityDefine = "entity.define"
	KindEntityCreate = "entity.create"
)

var entityCreateCommands = []command{
	declare(KindEntityDefine, applyEntityDefine,
		requireProject(func(_ *readTx, b *EntityDefine) string { return b.Project })),
	declare(KindEntityCreate, applyEntityCreate,
		requireCreate((*EntityCreate).target)),
}

// EntityDefine is the body of "entity.define": the first step of a two-step
// creation, for one member. Its result is an EntityResult.
type EntityDefine struct {
	// ID is that of the new row. It is not used if there is a row of that name.
	ID       string            `json:"id"`
	Kind     string            `json:"kind"`
	Project  string            `json:"project,omitempty"`
	Name     string            `json:"name"`
	Type     string            `json:"type"`
	MemberID string            `json:"member_id"`
	Config   map[string]string `json:"config,omitempty"`
}

func applyEntityDefine(tx *transaction, b *EntityDefine) (any, error) {
	if err := tx.checkProjectAccess(b.Project); err != nil {
		return nil, err
	}
	m, ok := activeMember(tx.Txn, b.MemberID)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if err := m.CheckHost(); err != nil {
		return nil, err
	}
	if err := checkOwn(b.Config); err != nil {
		return nil, err
	}
	if b.Kind == EntityVolume {
		return nil, badRequest("A storage volume cannot be defined per member")
	}
	e, ok := entityTable.get(tx.Txn, "name", sortKey(b.Kind, b.Project, "", b.Name))
	if !ok {
		e = &Entity{ID: b.ID, Kind: b.Kind, Project: b.Project, Name: b.Name, Type: b.Type, Revision: 1, CreatedAt: tx.now}
		if err := tx.checkEntity(e); err != nil {
			return nil, err
		}
	}
	if err := checkDefine(e, b, m); err != nil {
		return nil, err
	}
	e = e.Clone()
	e.Members[m.ID] = EntityMember{Config: WithoutEmpty(b.Config), Status: EntityPending}
	if err := tx.putEntity(e); err != nil {
		return nil, err
	}
	tx.emitEntity(e, "created", map[string]any{"target": m.Name})
	return tx.entityResult(e), nil
}

func checkDefine(e *Entity, b *EntityDefine, m *Member) error {
	_, again := e.Members[m.ID]
	switch {
	case b.Type != "" && b.Type != e.Type:
		return otherType(e)
	case e.Created:
		return stepError(api.Conflict, "%s is not in pending state", e.kindTitle())
	case again && e.Kind == EntityPool:
		return badRequest("The storage pool already defined on member %q", m.Name)
	case again:
		return api.Errorf(api.Conflict, "Network %q is already defined on member %q", e.Name, m.Name)
	}
	return nil
}

// EntityCreate is the body of "entity.create". If the cluster has one member, or for a volume, it creates
// the entity in one step on the member MemberID. MemberConfig then adds to the member-specific keys of an earlier
// "entity.define". Otherwise it is the second step, after one "entity.define" for each member, unless AllMembers applies.
// If it is repeated without Config, the members that are EntityErrored retry. The result is an EntityResult.
type EntityCreate struct {
	ID          string            `json:"id"`
	Kind        string            `json:"kind"`
	Project     string            `json:"project,omitempty"`
	Pool        string            `json:"pool,omitempty"`
	Name        string            `json:"name"`
	Type        string            `json:"type"`
	Description string            `json:"description,omitempty"`
	Config      map[string]string `json:"config,omitempty"`
	// MemberID is the member that holds a volume, or the only member.
	MemberID     string            `json:"member_id,omitempty"`
	MemberConfig map[string]string `json:"member_config,omitempty"`
	// SharedParent says that the parent interface of a network is a bridge, which other networks may use as well.
	SharedParent bool `json:"shared_parent,omitempty"`
	// Filling sets Entity.Filling of a volume, and CreatedAt, unless it is zero, its creation time.
	Filling   bool      `json:"filling,omitempty"`
	CreatedAt time.Time `json:"created_at,omitzero"`
	// AllMembers creates a pool or network that no member has defined in one step, without member-specific keys.
	AllMembers bool `json:"all_members,omitempty"`
}

// target returns the project of the new entity, and the feature without which other projects inherit it.
func (b *EntityCreate) target() (project, feature string) {
	return b.Project, keyIf(b.Kind == EntityVolume, ProjectFeatureVolumes)
}

// applyEntityCreate creates an entity in one step, performs the second of two steps, or retries failed members.
func applyEntityCreate(tx *transaction, b *EntityCreate) (any, error) {
	if err := tx.checkProjectAccess(b.Project); err != nil {
		return nil, err
	}
	if err := checkGlobal(b.Description, b.Config); err != nil {
		return nil, err
	}
	e, exists := tx.named(b.Kind, b.Project, b.Pool, b.Name, b.MemberID)
	if exists && (b.Filling || e.Filling) {
		return nil, tx.entityExists(e, e.Name)
	}
	if exists && e.Created {
		return tx.retryEntity(e, b)
	}
	if !exists {
		e = &Entity{ID: b.ID, Kind: b.Kind, Project: b.Project, Pool: b.Pool, Name: b.Name, Type: b.Type, Revision: 1, CreatedAt: tx.now}
		e.Filling = b.Filling && b.Kind == EntityVolume
		if !b.CreatedAt.IsZero() {
			if err := checkTimes(b.CreatedAt); err != nil {
				return nil, err
			}
			e.CreatedAt = b.CreatedAt.UTC()
		}
		if err := tx.checkEntity(e); err != nil {
			return nil, err
		}
	}
	e = e.Clone()
	if err := tx.placeEntity(e, b, exists); err != nil {
		return nil, err
	}
	if exists && b.Type != "" && b.Type != e.Type {
		return nil, otherType(e)
	}
	e.Created = true
	e.Description = b.Description
	e.Config = WithoutEmpty(b.Config)
	if err := tx.checkPlaceFree(e.Home(), placeOf(e)); err != nil {
		return nil, err
	}
	if err := tx.permitVolume(nil, e); err != nil {
		return nil, err
	}
	if err := tx.checkNetwork(nil, e, b.SharedParent); err != nil {
		return nil, err
	}
	if err := tx.putEntity(e); err != nil {
		return nil, err
	}
	tx.emitEntity(e, "created", nil)
	return tx.entityResult(e), nil
}

// placeEntity gives a new entity the parts of its members.
func (tx *readTx) placeEntity(e *Entity, b *EntityCreate, defined bool) error {
	members := activeHosts(tx.Txn)
	if e.Kind == EntityVolume {
		if pool, ok := entityTable.get(tx.Txn, "name", sortKey(EntityPool, "", "", e.Pool)); !ok || !pool.Created {
			return api.Errorf(api.NotFound, "Storage pool not found")
		}
	}
	if e.Kind != EntityVolume && b.AllMembers && !defined {
		for _, m := range members {
			e.Members[m.ID] = EntityMember{Status: EntityPending}
		}
		return nil
	}
	if e.Kind == EntityVolume || len(members) == 1 && (!defined || b.MemberID != "") {
		return tx.placeOn(e, b)
	}
	if !defined {
		return stepError(api.BadRequest, "%s not pending on any node (use --target <node> first)", e.shortKind()).
			WithDetail(api.MembersUndefined).
			WithHint("first run the same command with --target MEMBER for each member")
	}
	var missing []string
	for _, m := range members {
		if _, ok := e.Members[m.ID]; !ok {
			missing = append(missing, m.Name)
		}
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		refusal := stepError(api.BadRequest, "%s not defined on nodes: %s", e.shortKind(), strings.Join(missing, ", ")).
			WithDetail(api.MembersUndefined)
		if tx.has(featureHints) {
			refusal = refusal.WithHint("first run the same command with --target for each of them, such as --target %s", missing[0])
		}
		return refusal
	}
	return nil
}

// placeOn gives a new entity its part on one member. Member-specific keys that were defined before stay, unless the
// command has other values for them.
func (tx *readTx) placeOn(e *Entity, b *EntityCreate) error {
	m, ok := activeMember(tx.Txn, b.MemberID)
	if !ok {
		return refuse(api.MemberNotFound)
	}
	if err := m.CheckHost(); err != nil {
		return err
	}
	if m.Removal != nil {
		return api.Errorf(api.Conflict, "Member %q is being removed", m.Name).WithHint("choose another member with --target")
	}
	own := WithoutEmpty(e.Members[m.ID].Config)
	maps.Copy(own, b.MemberConfig)
	if err := checkOwn(own); err != nil {
		return err
	}
	e.Members = map[string]EntityMember{m.ID: {Config: WithoutEmpty(own), Status: EntityPending}}
	return nil
}

// retryEntity retries creation on the members that have failed.
func (tx *transaction) retryEntity(e *Entity, b *EntityCreate) (any, error) {
	single := len(activeHosts(tx.Txn)) == 1
	same := maps.Equal(WithoutEmpty(b.Config), WithoutEmpty(e.Config))
	switch {
	case !e.HasFailed() && (single || e.Kind == EntityVolume):
		return nil, tx.entityExists(e, e.Name)
	case !e.HasFailed():
		return nil, stepError(api.Conflict, "The %s is already created", e.kindName())
	case b.Type != "" && b.Type != e.Type:
		return nil, otherType(e)
	case len(b.Config) > 0 && !same:
		return nil, stepError(api.BadRequest,
			"%s already partially created. Please do not specify any global config when re-running create", e.kindTitle())
	}
	e = e.Clone()
	e.resetFailed()
	entityTable.put(tx, e)
	return tx.entityResult(e), nil
}

// resetFailed resets the failed parts to pending.
func (e *Entity) resetFailed() {
	for _, id := range e.memberIDs() {
		if part := e.Members[id]; part.Status == EntityErrored {
			part.Status, part.Reason, part.Revision, part.NotCreated = EntityPending, "", 0, false
			e.Members[id] = part
		}
	}
}
