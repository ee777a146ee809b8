package placement

import (
	"cmp"
	"context"
	"maps"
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
	// Exclude, unless nil, returns the caller's reason not to use a member, or "".
	Exclude func(*state.Member) string
	// Verify, unless nil, is called for the best member.
	Verify Verifier
}

// A Verifier returns the bytes that a move to a member needs by pool, as far as it knows them. An error excludes that member.
type Verifier func(context.Context, *state.Member) (disk map[string]int64, err error)

// A Planner places several moves. Each decision counts the earlier ones. It is not safe for concurrent use.
type Planner struct {
	service    *Service
	ledger     *ledger
	capacities map[string]measurement
	// ceilings has the first measurement of each member. A later one lacks the usage of containers that have just started.
	ceilings map[string]Capacity
	// placed has the decisions by instance ID.
	placed map[string]placed
}

// A placed is a decision of a Planner. member is an ID.
type placed struct {
	request *Request
	member  string
}

// NewPlanner returns a Planner for the given instances of a view, which no longer count for their members.
func (s *Service) NewPlanner(view *state.View, leaving ...*state.Instance) *Planner {
	p := &Planner{service: s, capacities: map[string]measurement{}, ceilings: map[string]Capacity{}, placed: map[string]placed{}}
	p.Update(view, nil, leaving...)
	return p
}

// Update bases the next decisions on a later view and on new measurements. Of the earlier decisions, it keeps those that have
// been carried out, and those whose instance IDs are pending.
func (p *Planner) Update(view *state.View, pending map[string]bool, leaving ...*state.Instance) {
	p.ledger = newLedger(view)
	for _, i := range leaving {
		p.ledger.count(i, -1)
	}
	for id, m := range p.capacities {
		if _, known := p.ceilings[id]; !known && (m.Memory.Total > 0 || len(m.Pools) > 0) {
			p.ceilings[id] = m.Capacity
		}
	}
	clear(p.capacities)
	for id, load := range p.ledger.loads {
		load.ceiling = p.ceilings[id]
	}
	for id, r := range p.placed {
		i, exists := view.Instance(id)
		_, isMoving := view.MoveOf(id)
		switch {
		case exists && i.MemberID == r.member, pending[id] && isMoving: // the view counts the instance
			p.ledger.reserveUsage(r.request, r.member)
		case pending[id]:
			p.ledger.reserve(r.request, r.member)
		default:
			delete(p.placed, id)
		}
	}
}

// Reset forgets all decisions, and keeps the members' answers. leaving is that of NewPlanner.
func (p *Planner) Reset(leaving ...*state.Instance) {
	clear(p.placed)
	p.ledger = newLedger(p.ledger.view)
	for _, i := range leaving {
		p.ledger.count(i, -1)
	}
}

// Forget takes back the decision that Place has just made for an instance.
func (p *Planner) Forget(instance string) {
	r := p.placed[instance]
	delete(p.placed, instance)
	p.ledger.release(r.request, r.member)
}

// Place chooses the target of a move. The same state gives the same decision. It blocks while it asks members for their
// capacity, and fails if the project may not use the group.
func (p *Planner) Place(ctx context.Context, move Move) (Decision, error) {
	view, i := p.ledger.view, move.Instance
	req, err := describe(view, i, cmp.Or(move.Group, recordedGroup(view, i)))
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
	maps.Copy(req.Disk, move.Disk)
	sv := p.service.newSurvey(&req, measureTimeout+time.Second, p.capacities)
	for _, m := range view.Members() {
		if move.Exclude != nil && move.Exclude(m) != "" {
			sv.excluded[m.ID] = move.Exclude(m)
		}
	}
	sv.excluded[i.MemberID] = "current member"
	verified := map[string]map[string]int64{} // the results of Verify, by member ID
	for ctx.Err() == nil {
		d := Choose(req, p.ledger.candidates(&req, sv))
		if d.Member == nil {
			return d, nil
		}
		if !sv.knows(d.Member) {
			sv.ask(ctx, view, d.Member)
			continue
		}
		if _, done := verified[d.Member.ID]; move.Verify != nil && !done {
			disk, err := move.Verify(ctx, d.Member)
			verified[d.Member.ID] = disk
			if err != nil {
				sv.excluded[d.Member.ID] = err.Error()
			}
			for pool, size := range disk {
				req.Disk[pool] = max(req.Disk[pool], size)
			}
			continue
		}
		if d.Member.ID == req.Holder { // it has most of the data already
			req.Disk = verified[req.Holder]
		}
		p.ledger.reserve(&req, d.Member.ID)
		p.placed[i.ID] = placed{&req, d.Member.ID}
		return d, nil
	}
	return Decision{}, ctx.Err()
}

// ForMove returns the target of a single move; see Move for the arguments. It fails with api.Unavailable, and the reason
// for each member, if none qualifies.
func (s *Service) ForMove(ctx context.Context, view *state.View, i *state.Instance, group string, verify Verifier) (*state.Member, error) {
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
