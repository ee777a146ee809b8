package placement

import (
	"context"
	"errors"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// A survey collects what members say about themselves during one decision. A member that it has not asked counts as
// suitable, so only a winner needs to be asked.
type survey struct {
	service *Service
	// timeout is how long it waits for a member.
	timeout time.Duration
	// capacities, by member ID, may be shared among the surveys of a plan.
	capacities map[string]measurement
	// exhausted says that no more members are asked.
	exhausted bool

	// instances are those of the request. obstacles has the result of Service.Obstacle for each member that was asked.
	instances []*state.Instance
	obstacles map[string]string
	// excluded has the caller's reasons.
	excluded map[string]string
}

func (s *Service) newSurvey(req *Request, timeout time.Duration, capacities map[string]measurement) *survey {
	return &survey{
		service: s, timeout: timeout, capacities: capacities,
		instances: req.Instances, obstacles: map[string]string{}, excluded: map[string]string{},
	}
}

// complete adds the results to a candidate.
func (s *survey) complete(c *Candidate) {
	measured, asked := s.capacities[c.ID]
	c.Capacity, c.Unasked, c.Excluded = measured.Capacity, s.exhausted && !asked, s.excluded[c.ID]
	c.Obstacle = s.obstacles[c.ID]
	if measured.unreachable {
		c.Lack = notResponding
	}
}

// knows reports whether asking a member would add nothing.
func (s *survey) knows(m *state.Member) bool {
	_, measured := s.capacities[m.ID]
	return s.exhausted || measured && !s.needsCheck(m)
}

func (s *survey) needsCheck(m *state.Member) bool {
	_, checked := s.obstacles[m.ID]
	return len(s.instances) > 0 && !checked && !s.capacities[m.ID].unreachable && unavailable(m) == ""
}

// ask queries the winner of a decision. If it cannot run the instances, ask checks all other members at once, because few
// may be able to.
func (s *survey) ask(ctx context.Context, view *state.View, m *state.Member) {
	if _, measured := s.capacities[m.ID]; !measured {
		s.capacities[m.ID] = s.service.capacityOf(ctx, m, s.timeout)
	}
	s.check(ctx, m)
	if s.obstacles[m.ID] != "" || s.capacities[m.ID].unreachable {
		s.check(ctx, view.Members()...)
	}
}

// check asks members whether they can run the instances. One that refuses the question, as release 0.5.0 does, has no obstacle.
func (s *survey) check(ctx context.Context, members ...*state.Member) {
	ctx, cancel := context.WithTimeout(ctx, max(s.timeout, time.Second))
	defer cancel()
	cfg, local := s.service.cfg, func() (string, error) { return s.service.Obstacle(s.instances), nil }
	for _, a := range ObstacleEndpoint.CallEach(ctx, cfg.Peer, collect.Filter(members, s.needsCheck), s.instances, cfg.Store.ID(), local) {
		s.obstacles[a.Member.ID] = a.Value
		if errors.As(a.Err, new(*peer.ConnectionError)) {
			s.capacities[a.Member.ID] = measurement{unreachable: true}
		}
	}
}
