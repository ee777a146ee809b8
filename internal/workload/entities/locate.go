package entities

import (
	"context"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// locate finds out whether a joining server already has an entity of the cluster. If it has a record of it, the result
// has that in reused. If it has a predecessor's pool on a disk, the goal has the pool's marker and keys. locate fails if
// the join would lose track of data.
func (m *Machine) locate(ctx context.Context, j joining) (joining, error) {
	record, recorded := m.record(j.goal.ID)
	recorded = recorded && record.Done && record.Owner != j.goal.Member
	switch {
	case recorded && !isAdoptable(record):
		return j, api.Errorf(api.InUse, "a reset of this server has not finished deleting it").WithHint("run it again: incus admin cluster reset")
	case j.goal.Kind != state.EntityPool:
		if recorded {
			j.reused = &record
		}
		return j, nil
	case recorded && m.cfg.Storage.MountPool(ctx, poolFrom(record)) == nil:
		j.reused = &record
		return j, j.checkReuse(record)
	}
	found, ok, err := m.findFormer(ctx, j)
	switch {
	case err != nil: // source.wipe would erase a pool that was overlooked
		return j, err
	case ok && !j.opt.Replacement:
		return j, api.Errorf(api.Conflict, "'%s' has the pool of a former member %q, which this token does not replace", found.Config["source"], j.opt.Name).
			WithHint("%s", state.ReturnHint(j.opt.Name))
	case ok:
		j.goal = found
		return j, nil
	}
	found, ok, err = m.findUnrecorded(ctx, j)
	switch {
	case err != nil:
		return j, err
	case ok:
		j.goal = found
		return j, j.checkNothingMissing() // the records are those of another disk
	case recorded && len(j.entity.Contents) == 0 && j.opt.Replacement && !j.opt.DiscardMissing:
		return j, api.Errorf(api.Conflict, "this server has used it at '%s', where it is missing", record.Config["source"]).WithHint("%s", missingHint)
	}
	return j, j.checkNothingMissing()
}

const missingHint = "mount its disk, or name its source in member_config, and join again with the same token. If the disk is lost, " +
	`join with "incus admin init --discard-missing", or with "discard_missing: true" in the cluster section of the preseed`

// checkNothingMissing rejects a replacement that lacks a pool in which its predecessors have instances or volumes.
func (j joining) checkNothingMissing() error {
	if !j.opt.Replacement || j.opt.DiscardMissing || len(j.entity.Contents) == 0 {
		return nil
	}
	return api.Errorf(api.InUse, "this server lacks the pool of member %q, which has: %s", j.opt.Name, abbreviated(j.entity.Contents)).
		WithHint("%s", missingHint)
}

// checkReuse rejects keys that contradict the pool that this server already has.
func (j joining) checkReuse(pool localstore.Resource) error {
	source := j.own["source"]
	if j.wipes() || source != "" && source != pool.Config["source"] && source != pool.Config["volatile.initial_source"] {
		return api.Errorf(api.Conflict, "this server already has it at '%s'", pool.Config["source"]).
			WithHint("remove source and source.wipe from member_config; the join reuses the pool")
	}
	if slices.ContainsFunc(j.entity.Former, func(f api.FormerPool) bool { return f.Mark == poolFrom(pool).Owner }) {
		return nil
	}
	return j.checkNothingMissing()
}

func (j joining) wipes() bool {
	wipe, _ := api.ParseBool(j.own["source.wipe"])
	return wipe
}

// findFormer looks for a predecessor's pool, and returns the goal that takes it over. A replacement does so despite
// source.wipe, which may be left from the preseed of the first join.
func (m *Machine) findFormer(ctx context.Context, j joining) (goal, bool, error) {
	if j.wipes() && !j.opt.Replacement {
		return goal{}, false, nil
	}
	return m.findAmong(ctx, j, j.entity.Former)
}

// findUnrecorded is findFormer for a predecessor that the cluster has no record of.
func (m *Machine) findUnrecorded(ctx context.Context, j joining) (goal, bool, error) {
	if !j.opt.Replacement || j.wipes() {
		return goal{}, false, nil
	}
	owner := m.unrecordedOwner(ctx, poolFrom(j.goal.record()), j.row)
	if owner == "" {
		return goal{}, false, nil
	}
	return m.findAmong(ctx, j, []api.FormerPool{{Mark: owner}})
}

func (m *Machine) findAmong(ctx context.Context, j joining, former []api.FormerPool) (goal, bool, error) {
	for _, f := range former {
		for _, config := range j.locations(f) {
			g := j.goal
			g.Mark, g.Config = f.Mark, config
			config, found, err := m.cfg.Storage.FindPool(ctx, poolFrom(g.record()))
			if err != nil {
				return goal{}, false, err
			}
			if found {
				delete(config, "source.wipe")
				g.Config = config
				return g, true, nil
			}
		}
	}
	return goal{}, false, nil
}

// locations returns the configurations under which a predecessor's pool may be found: at the source that the predecessor
// was given, and at the one that this server is given, or else in its state directory.
func (j joining) locations(f api.FormerPool) []map[string]string {
	var all []map[string]string
	given, initial := j.own["source"], f.Config["volatile.initial_source"]
	if j.opt.Replacement && initial != "" && (given == "" || given == initial) {
		all = append(all, collect.Merge(collect.Merge(f.Config, j.goal.Config), map[string]string{"source": f.Config["source"]}))
	}
	if given == "" {
		return append(all, j.goal.Config)
	}
	return append(all, collect.Merge(j.goal.Config, map[string]string{"volatile.initial_source": given}))
}

// reuse returns the member's part of an entity that this server already has, and keeps the entity from being removed.
// Its record passes to the new database only when the join has succeeded.
func (m *Machine) reuse(j joining) (state.EntityMember, error) {
	n := *j.reused
	if ok, err := m.setFate(n, localstore.RetentionKeep); err != nil {
		return state.EntityMember{}, err
	} else if !ok {
		return state.EntityMember{}, api.Errorf(api.Conflict, "it was removed during the join").WithHint("join again")
	}
	given := maps.Clone(j.own)
	delete(given, "source")
	part := state.EntityMember{Config: collect.Merge(ownKeys(j.row, n.Config), given), Status: state.EntityPending}
	if n.Kind == state.EntityPool {
		part.Mark = poolFrom(n).Owner
	}
	if goalOf(j.row, part, "").matches(n) {
		part.Status, part.Revision = state.EntityCreated, j.row.Revision
	}
	return part, nil
}
