package placement

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"incusd/internal/lock"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/wait"
	"incusd/internal/workload/acls"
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

	host HostDevices
	// missing has a host device that a member lacks, or "", for each member that was asked.
	missing map[string]string
	// answers, unless nil, has the results of missingOn by member and host devices, and is shared among the surveys of a plan.
	answers *lock.Map[*string]
	// excluded has the caller's reasons.
	excluded map[string]string
}

func (s *Service) newSurvey(req *Request, timeout time.Duration, capacities map[string]measurement) *survey {
	host := hostDevices(req.Devices)
	host.Bridges = acls.BridgesOf(s.cfg.Store.Local().View, req.Project, req.Devices)
	return &survey{
		service: s, timeout: timeout, capacities: capacities,
		host: host, missing: map[string]string{}, excluded: map[string]string{},
	}
}

// complete adds the results to a candidate.
func (s *survey) complete(c *Candidate) {
	measured, asked := s.capacities[c.ID]
	c.Capacity, c.Unasked, c.Excluded = measured.Capacity, s.exhausted && !asked, s.excluded[c.ID]
	if measured.unreachable {
		c.Lack = notResponding
	}
	c.Lack = cmp.Or(c.Lack, s.missing[c.ID])
}

// knows reports whether asking a member would add nothing.
func (s *survey) knows(m *state.Member) bool {
	_, measured := s.capacities[m.ID]
	_, checked := s.missing[m.ID]
	return s.exhausted || measured && (checked || s.host.isEmpty())
}

// ask queries the winner of a decision. If it lacks a host device, ask looks for that on all members at once, because few
// may have it.
func (s *survey) ask(ctx context.Context, view *state.View, m *state.Member) {
	if _, measured := s.capacities[m.ID]; !measured {
		s.capacities[m.ID] = s.service.capacityOf(ctx, m, s.timeout)
	}
	if _, checked := s.missing[m.ID]; checked || s.host.isEmpty() {
		return
	}
	s.missing[m.ID] = s.missingOn(ctx, m)
	if s.missing[m.ID] == "" {
		return
	}
	members := view.Members()
	results := wait.All(members, func(other *state.Member) string {
		if unavailable(other) != "" {
			return ""
		}
		return s.missingOn(ctx, other)
	})
	for n, other := range members {
		s.missing[other.ID] = cmp.Or(s.missing[other.ID], results[n])
	}
}

// missingOn returns a host device that a member lacks; "" if it has all, or cannot say.
func (s *survey) missingOn(ctx context.Context, m *state.Member) string {
	if s.answers == nil {
		return s.askDevices(ctx, m)
	}
	question, _ := json.Marshal(s.host) // it is a request body
	key := m.ID + string(question)
	if known := s.answers.Get(key); known != nil {
		return *known
	}
	missing := s.askDevices(ctx, m)
	s.answers.Set(key, &missing)
	return missing
}

func (s *survey) askDevices(ctx context.Context, m *state.Member) (missing string) {
	if m.ID == s.service.cfg.Store.ID() {
		return s.service.Missing(ctx, s.host)
	}
	ctx, cancel := context.WithTimeout(ctx, max(s.timeout, time.Second))
	defer cancel()
	missing, err := DevicesEndpoint.Call(ctx, s.service.cfg.Peer, m, s.host)
	if errors.As(err, new(*peer.ConnectionError)) {
		return notResponding
	}
	return missing
}
