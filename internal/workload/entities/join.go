package entities

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// JoinOptions are the inputs of a join that come from the administrator and the token.
type JoinOptions struct {
	// Values are the member-specific keys.
	Values []api.ClusterMemberConfigKey
	// Replacement is true if the server takes the place of an offline or former member.
	Replacement bool
	// DiscardMissing allows a replacement that lacks pools of its predecessor.
	DiscardMissing bool
	// Name is the member name, for hints.
	Name string
	// Address is the server's cluster address.
	Address string
	// Kept lists the pools and networks of which a server that joins with its data already has a part.
	Kept []api.JoinKept
}

// CheckJoin returns every reason why a cluster's pools and networks could not be created or reused on this host. It
// changes no data.
func (m *Machine) CheckJoin(ctx context.Context, rows []api.JoinEntity, opt JoinOptions) []api.Error {
	problems, existing := misplaced(rows, opt.Values), m.cfg.Records.Resources()
	var all []joining
	for _, row := range rows {
		j, err := newJoining(goal{ID: row.ID, Kind: row.Kind, Project: row.Project, Name: row.Name, Type: row.Type, Config: row.Config}, row, opt)
		if err != nil {
			problems = append(problems, j.problem(err))
			continue
		}
		all = append(all, j)
	}
	held := heldBy(all)
	refused, mu := map[string]error{}, sync.Mutex{} // by ID
	err := inQueues(ctx, all, joining.queue, func(ctx context.Context, j joining) error {
		if err := m.checkJoining(ctx, existing, held, j); err != nil {
			mu.Lock()
			defer mu.Unlock()
			refused[j.goal.ID] = err
		}
		return nil
	})
	for _, j := range all {
		if err := refused[j.goal.ID]; err != nil {
			problems = append(problems, j.problem(err))
		}
	}
	if err != nil { // the time was over
		problems = append(problems, *api.AsError(err))
	}
	return problems
}

// checkJoining is CheckJoin for one entity. existing holds this server's records, and held the resources of the
// entities that the join creates.
func (m *Machine) checkJoining(ctx context.Context, existing []localstore.Resource, held map[string]bool, j joining) error {
	if err := m.cfg.Tunnels.CheckJoin(ctx, j.entity, j.opt.Address, j.own["overlay.address"]); err != nil {
		return err
	}
	if own, isKept := j.kept(); isKept {
		_, err := m.keptPart(j, own)
		return err
	}
	j, err := m.locate(ctx, j)
	if err != nil || j.reused != nil {
		return err
	}
	if err := j.driver.checkServer(ctx, m, j.goal); err != nil {
		return err
	}
	if j.needsAny(held) || conflicts(existing, j.goal) {
		return nil // the rest can only be checked when those are there, or this one is gone
	}
	if j.mayWait() {
		return nil
	}
	return m.check(ctx, j.goal)
}

// A joining is a cluster entity whose part a joining server must create.
type joining struct {
	driver sharedDriver
	goal   goal
	own    map[string]string // the values that the server gives for its own keys
	row    *state.Entity     // nil before the server has the cluster's state
	entity api.JoinEntity
	opt    JoinOptions
	reused *localstore.Resource // the entity that this server already has, if any; see locate
}

// newJoining merges the joining server's member-specific values into the desired state.
func newJoining(g goal, entity api.JoinEntity, opt JoinOptions) (joining, error) {
	d, ok := driverOf(g.Kind).(sharedDriver)
	if !ok {
		return joining{goal: g}, unknownDriver{g.Kind}.err()
	}
	g, own, err := d.withOwn(g, ownValues(g, opt.Values))
	return joining{driver: d, goal: g, own: own, entity: entity, opt: opt}, err
}

func (j joining) record() localstore.Resource { return j.goal.record() }

// kept returns the ID of the server's own pool or network that becomes its part of the entity.
func (j joining) kept() (own string, ok bool) {
	found, ok := collect.Find(j.opt.Kept, func(k api.JoinKept) bool { return k.ID == j.goal.ID })
	return found.OwnID, ok
}

// mayWait reports whether the server joins even if its host cannot create the entity, and retries as a member. That holds for
// overlays, as it does for their links in the mesh, unless the server gives keys of its own, which may be the cause.
func (j joining) mayWait() bool {
	e := state.Entity{Kind: j.goal.Kind, Type: j.goal.Type, Config: j.goal.Config}
	return e.IsOverlay() && len(j.own) == 0
}

func (j joining) queue() string { return j.driver.queue(j.goal.Pool, j.goal.Name) }

// needsAny reports whether the entity needs something that is held, such as the interface of another network.
func (j joining) needsAny(held map[string]bool) bool {
	return slices.ContainsFunc(j.driver.needs(j.record(), true), func(need string) bool { return held[need] })
}

// heldBy returns what the entities hold, such as the interfaces that networks make.
func heldBy(all []joining) map[string]bool {
	held := map[string]bool{}
	for _, j := range all {
		for _, name := range j.driver.holds(j.record(), false) {
			held[name] = true
		}
	}
	return held
}

func (j joining) named(err error) error {
	return fmt.Errorf("%s %q: %w", kindText(j.goal.Kind), j.goal.Name, err)
}

func (j joining) problem(err error) api.Error { return *api.AsError(j.named(err)) }

// ownValues returns the values that are given for the own keys of one entity, without those that are empty.
func ownValues(g goal, values []api.ClusterMemberConfigKey) map[string]string {
	own := map[string]string{}
	for _, v := range values {
		if v.Entity == g.Kind && v.Name == g.Name && v.Value != "" && isOwnKey(g.Kind, g.Type, v.Key) {
			own[v.Key] = v.Value
		}
	}
	return own
}

// conflicts reports whether this server has another resource with the entity's name or source. That is removed when the
// join has succeeded, and only then can the entity be created.
func conflicts(existing []localstore.Resource, g goal) bool {
	return slices.ContainsFunc(existing, func(n localstore.Resource) bool {
		sameSource := g.Config["source"] != "" && n.Config["source"] == g.Config["source"]
		return n.ID != g.ID && n.Owner != g.Member && n.Kind == g.Kind && (n.Name == g.Name || sameSource)
	})
}

// CreateForJoin creates a cluster's pools and networks on this host, and returns this server's part of each, by ID.
// They are recorded under owner, the ID of the database that the join fills. An entity that conflicts with an existing
// resource is skipped, as is an overlay that the host cannot have; the applier creates them after the join. On failure,
// CreateForJoin rolls back.
func (m *Machine) CreateForJoin(ctx context.Context, owner string, view *raftstore.View, opt JoinOptions) (map[string]state.EntityMember, error) {
	parts, err := m.createAllForJoin(ctx, owner, view, opt)
	if err != nil {
		return nil, errors.Join(err, m.Abandon(context.WithoutCancel(ctx), owner))
	}
	return parts, nil
}

func (m *Machine) createAllForJoin(ctx context.Context, owner string, view *raftstore.View, opt JoinOptions) (map[string]state.EntityMember, error) {
	replaced := ""
	if self, ok := view.Member(owner); ok {
		replaced = self.Replacing
	}
	var all []joining
	for _, entity := range JoinEntities(view, opt.Name, replaced) {
		row, _ := view.Entity(entity.ID)
		j, err := newJoining(goalOf(row, state.EntityMember{}, owner), entity, opt)
		if err != nil {
			return nil, j.named(err)
		}
		j.row = row
		all = append(all, j)
	}
	var mu sync.Mutex
	existing, parts := m.cfg.Records.Resources(), make(map[string]state.EntityMember, len(all))
	do := func(ctx context.Context, j joining) error {
		part, err := m.createForJoin(ctx, existing, j)
		if err != nil {
			return j.named(err)
		}
		mu.Lock()
		defer mu.Unlock()
		parts[j.row.ID] = part
		return nil
	}
	held := heldBy(all)
	first := slices.DeleteFunc(slices.Clone(all), func(j joining) bool { return j.needsAny(held) })
	if err := inQueues(ctx, first, joining.queue, do); err != nil {
		return nil, err
	}
	rest := inOrder(slices.DeleteFunc(all, func(j joining) bool { return !j.needsAny(held) }), joining.record)
	return parts, inQueues(ctx, rest, func(joining) string { return "one after the other" }, do)
}

func (m *Machine) createForJoin(ctx context.Context, existing []localstore.Resource, j joining) (state.EntityMember, error) {
	if own, isKept := j.kept(); isKept {
		return m.keptPart(j, own)
	}
	j, err := m.locate(ctx, j)
	switch {
	case err != nil:
		return state.EntityMember{}, err
	case j.reused != nil:
		return m.reuse(j)
	case conflicts(existing, j.goal):
		own := ownKeys(j.row, j.goal.Config)
		return state.EntityMember{Config: own, Status: state.EntityPending, Mark: j.goal.Mark, NotCreated: j.mayWait()}, nil
	}
	n, err := m.create(ctx, j.goal)
	if err != nil && ctx.Err() == nil && j.mayWait() {
		return state.EntityMember{Status: state.EntityUnavailable, Reason: reasonOf(err), Revision: j.row.Revision}, nil
	}
	if err == nil && n.Mark != j.goal.Mark {
		err = api.Errorf(api.Unavailable, "its disk has disappeared during the join").WithHint("mount the disk, and join again")
	}
	return state.EntityMember{Config: ownKeys(j.row, n.Config), Status: state.EntityCreated, Revision: j.row.Revision, Mark: n.Mark}, err
}

// isLeftByJoin reports whether a member's part of an entity that it has not created is that of a network for which it may wait; see
// mayWait. The part is pending until the first attempt, and then unavailable.
func isLeftByJoin(row *state.Entity, part state.EntityMember) bool {
	isUntried := part.Status == state.EntityPending && part.NotCreated
	return row.Kind == state.EntityNetwork && (isUntried || part.Status == state.EntityUnavailable)
}
