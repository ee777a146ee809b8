package state

import (
	"maps"
	"slices"

	"incusd/api"
)

const KindPoolRedefine = "pool.redefine"

var poolRedefineCommands = []command{declare(KindPoolRedefine, applyPoolRedefine, requireAdmin)}

// PoolRedefine is the body of "pool.redefine". It is never proposed, but written into a restored state before its only member has
// created anything. It gives a pool another driver or other keys.
type PoolRedefine struct {
	Name string `json:"name"`
	// ID is new if the driver changes, so that a returning member does not take its disk for this pool.
	ID           string            `json:"id"`
	Driver       string            `json:"driver"`
	Config       map[string]string `json:"config,omitempty"`
	MemberID     string            `json:"member_id"`
	MemberConfig map[string]string `json:"member_config,omitempty"`
	// Mark is EntityMember.Mark. Without it, the member creates the pool instead of looking for it.
	Mark string `json:"mark,omitempty"`
	// DropKeys are removed from the pool's custom volumes and their snapshots.
	DropKeys []string `json:"drop_keys,omitempty"`
}

func applyPoolRedefine(tx *transaction, b *PoolRedefine) (any, error) {
	old, ok := tx.named(EntityPool, "", "", b.Name, "")
	if !ok {
		return nil, api.Errorf(api.NotFound, "Storage pool not found")
	}
	if err := checkKey("pool ID", b.ID); err != nil {
		return nil, err
	}
	e := old.Clone()
	e.ID, e.Type, e.Config = b.ID, b.Driver, WithoutEmpty(b.Config)
	e.Hidden, e.PendingChange, e.Rollbacks = nil, nil, nil
	e.Members = map[string]EntityMember{b.MemberID: {Config: WithoutEmpty(b.MemberConfig), Status: EntityPending, Mark: b.Mark}}
	entityTable.drop(tx, old)
	if err := tx.putEntity(e); err != nil {
		return nil, err
	}
	isDropped := func(key, _ string) bool { return slices.Contains(b.DropKeys, key) }
	for _, volume := range entityTable.list(tx.Txn, "pool", b.Name) {
		volume = volume.Clone()
		maps.DeleteFunc(volume.Config, isDropped)
		entityTable.put(tx, volume)
		for _, s := range snapshotsOf(tx.Txn, volume.ID) {
			next := *s
			next.Config = maps.Clone(s.Config)
			maps.DeleteFunc(next.Config, isDropped)
			snapshotTable.put(tx, &next)
		}
	}
	return nil, nil
}
