package placement

import (
	"context"
	"time"

	"incusd/internal/state"
)

// A Move is an existing instance that needs another member.
type Move struct {
	// Instance is the row as it will be after the move, but with the current member.
	Instance *state.Instance
	// Group is the targeted cluster group. If it is empty, the instance stays in the group that it was placed in, if any.
	Group string
	// Memory and Disk, by pool, are the instance's usage in bytes, as far as it is known.
	Memory int64
	Disk   map[string]int64
	// Verify, unless nil, is called for the best member. An error excludes that member.
	Verify func(context.Context, *state.Member) error
}

// A Planner places several moves. Each decision counts the earlier ones. It is not safe for concurrent use.
type Planner struct {
	service    *Service
	ledger     *ledger
	capacities map[string]measurement
}

// NewPlanner returns a Planner for the given instances of a view, which no longer count for their members.
func (s *Service) NewPlanner(view *state.View, leaving ...*state.Instance) *Planner {
	l := newLedger(view)
	for _, i := range leaving {
		l.count(i, -1)
	}
	return &Planner{service: s, ledger: l, capacities: map[string]measurement{}}
}

// Place chooses the target of a move. The same state gives the same decision. It blocks while it asks members for their
// capacity, and fails if the project may not use the group.
func (p *Planner) Place(ctx context.Context, move Move) (Decision, error) {
	view, i, group := p.ledger.view, move.Instance, move.Group
	if _, exists := view.Group(i.Config[state.ClusterGroupKey]); exists && group == "" {
		group = i.Config[state.ClusterGroupKey]
	}
	req, err := describe(view, i, group)
	if err != nil {
		return Decision{}, err
	}
	req.Strict, req.Seed, req.Memory = true, i.ID, move.Memory
	if r, ok := view.Replication(i.ID); ok && r.Last != nil {
		req.Holder = r.Holder
	}
	if !i.Running {
		req.MemoryLimit = MemoryLimit{}
	}
	for pool, size := range move.Disk {
		req.Disk[pool] = size
	}
	sv := p.service.newSurvey(&req, measureTimeout+time.Second, p.capacities)
	sv.excluded[i.MemberID] = "current member"
	for ctx.Err() == nil {
		d := Choose(req, p.ledger.candidates(&req, sv))
		if d.Member == nil {
			return d, nil
		}
		if !sv.knows(d.Member) {
			sv.ask(ctx, view, d.Member)
			continue
		}
		if move.Verify != nil {
			if err := move.Verify(ctx, d.Member); err != nil {
				sv.excluded[d.Member.ID] = err.Error()
				continue
			}
		}
		p.ledger.reserve(&req, d.Member.ID)
		return d, nil
	}
	return Decision{}, ctx.Err()
}

// ForMove returns the target of a single move; see Move for the arguments. It fails with api.Unavailable, and the reason
// for each member, if none qualifies.
func (s *Service) ForMove(ctx context.Context, view *state.View, i *state.Instance, group string, verify func(context.Context, *state.Member) error) (*state.Member, error) {
	var leaving []*state.Instance
	if current, ok := view.Instance(i.ID); ok {
		leaving = append(leaving, current)
	}
	d, err := s.NewPlanner(view, leaving...).Place(ctx, Move{Instance: i, Group: group, Verify: verify})
	if err != nil {
		return nil, err
	}
	return d.Member, d.err()
}
