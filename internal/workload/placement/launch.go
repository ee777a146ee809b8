package placement

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// launchWait is how long a launch waits for a member's capacity, and launchRounds how many members it asks.
	launchWait   = 100 * time.Millisecond
	launchRounds = 3
	// leaderTimeout limits a call to the leader.
	leaderTimeout = 3 * time.Second
	// reservationTime ends a reservation whose member has failed before releasing it. It covers an image download.
	reservationTime = 10 * time.Minute
)

// A Launch is a new instance.
type Launch struct {
	// Instance has the project, name, profiles, configuration, devices, desired power state and, if it is known, the
	// architecture. An instance in a placement group must have a name.
	Instance *state.Instance
	// Target is a member's name, "@" and a cluster group's name, or empty.
	Target string
	// Size is a lower bound for the size of the root volume, in bytes.
	Size int64
	// Source is the original of a copy; nil otherwise.
	Source *state.Instance
}

// ForLaunch returns the member for a new instance. A standalone server has no choice, and gets nil. The member must call
// Release when the creation has ended.
//
// A copy prefers the member of its source. Without a target, the copy of an instance with custom volumes stays there,
// where it can clone or share them.
func (s *Service) ForLaunch(ctx context.Context, view *raftstore.View, l Launch) (*state.Member, error) {
	i := l.Instance
	group, isGroup := strings.CutPrefix(l.Target, "@")
	switch {
	case !view.Cluster().Enabled && l.Target != "":
		return nil, api.Errorf(api.BadRequest, "Target only allowed when clustered")
	case !view.Cluster().Enabled:
		return nil, nil
	case l.Target != "" && !isGroup:
		return Named(view.View, i.Project, l.Target)
	}
	req, err := describe(view.View, i, group)
	if err != nil {
		return nil, err
	}
	req.Seed = rand.Text()
	if i.Architecture == "" {
		req.Architecture = defaultArchitecture(view.View, i.Project)
	}
	for pool := range req.Disk {
		req.Disk[pool] = l.Size
	}
	if view.PermitInstance(nil, i) == nil {
		req.Instances = []*state.Instance{withProfiles(view.View, i)}
	} else {
		req.Devices = nil // the choice must not reveal which host has a path that the project may not use
	}
	if l.Source != nil {
		req.Prefer = l.Source.MemberID
		if m, ok := view.Member(req.Prefer); ok && l.Target == "" && hasVolumes(view.View, l.Source) {
			return m, permit(view.View, i.Project, m)
		}
	}
	if leader, ok := view.Member(view.Leader); ok && req.Group != "" && leader.ID != s.cfg.Store.ID() {
		if m, err := s.reserveOn(ctx, view.View, leader, req); m != nil || err != nil {
			return m, err
		}
	}
	return s.Reserve(ctx, req)
}

// ForImport returns the member for an imported instance, whose configuration is not known yet. It prefers this member,
// which has received the archive, and to which the instance's volumes were imported. A witness prefers its delegate.
func (s *Service) ForImport(ctx context.Context, view *raftstore.View, project, target string) (*state.Member, error) {
	if m, ok := view.Member(s.cfg.Store.ID()); ok && view.Cluster().Enabled && target == "" {
		if m.Witness {
			var err error
			if m, err = Delegate(view, project); err != nil {
				return nil, err
			}
		}
		if allowed, err := allowedGroups(view.View, project, ""); err == nil && (&Request{AllowedGroups: allowed}).exclusion(&Candidate{Member: m}) == "" {
			return m, nil
		}
	}
	return s.ForLaunch(ctx, view, Launch{Instance: &state.Instance{Project: project}, Target: target})
}

func hasVolumes(view *state.View, i *state.Instance) bool {
	_, devices := view.Expand(i)
	return slices.ContainsFunc(slices.Collect(maps.Values(devices)), state.IsVolumeDevice)
}

func defaultArchitecture(view *state.View, project string) string {
	const key = "images.default_architecture"
	p, _ := view.Project(project)
	name, _ := api.Architecture(cmp.Or(p.Config[key], view.ConfigOf(key)[key]))
	return name
}

// reserveOn lets the leader decide. It returns neither a member nor an error if the leader cannot.
func (s *Service) reserveOn(ctx context.Context, view *state.View, leader *state.Member, req Request) (*state.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	id, err := ReserveEndpoint.Call(ctx, s.cfg.Peer, leader, req)
	if refusal := new(peer.Refusal); errors.As(err, &refusal) && refusal.Err.Reason == api.Unavailable {
		return nil, refusal.Err
	}
	m, _ := view.Member(id)
	return m, nil
}

// A reservation counts a launch of a placement group on its member until the instance has a row.
type reservation struct {
	req    Request
	member string
	at     time.Time
}

// Reserve chooses the member for a new instance from this member's own view, and reserves it if the instance is in a
// placement group. It fails with api.Unavailable if no member qualifies.
func (s *Service) Reserve(ctx context.Context, req Request) (*state.Member, error) {
	sv := s.newSurvey(&req, launchWait, map[string]measurement{})
	for round := 0; ; round++ {
		sv.exhausted = round == launchRounds
		d, final := s.tryReserve(&req, sv)
		if final {
			return d.Member, d.err()
		}
		sv.ask(ctx, s.cfg.Store.Local().View, d.Member)
	}
}

// tryReserve decides from what the survey knows. The decision is not final if its member has to be asked first.
func (s *Service) tryReserve(req *Request, sv *survey) (d Decision, final bool) {
	grouped, key := req.Group != "", scopedName{req.Project, req.Name}
	if grouped {
		s.mu.Lock() // before the view: a released reservation is then visible as a row
		defer s.mu.Unlock()
	}
	view := s.cfg.Store.Local()
	l := newLedger(view.View)
	if grouped {
		for name, r := range s.reservations {
			if _, exists := view.InstanceNamed(name.project, name.name); exists || name == key || time.Since(r.at) >= reservationTime {
				delete(s.reservations, name)
			} else {
				l.reserve(&r.req, r.member)
			}
		}
	}
	d = Choose(*req, l.candidates(req, sv))
	if d.Member == nil {
		return d, true
	}
	if len(view.Members()) > 1 && !sv.knows(d.Member) {
		return d, false
	}
	if grouped && view.Leader == s.cfg.Store.ID() { // only the leader is told to release it
		s.reservations[key] = reservation{*req, d.Member.ID, time.Now()}
	}
	return d, true
}

// Release tells the leader that the creation of an instance has ended, successfully or not. If the leader does not
// respond, its reservation expires.
func (s *Service) Release(ctx context.Context, i *state.Instance) {
	view := s.cfg.Store.Local()
	if config, _ := view.Expand(i); config[state.PlacementGroupKey] == "" {
		return
	}
	s.Forget(i.Project, i.Name)
	if leader, ok := view.Member(view.Leader); ok && leader.ID != s.cfg.Store.ID() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaderTimeout)
		defer cancel()
		_, _ = ReleaseEndpoint.Call(ctx, s.cfg.Peer, leader, Request{Project: i.Project, Name: i.Name})
	}
}

// Forget drops this member's reservation for an instance, if it has one.
func (s *Service) Forget(project, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.reservations, scopedName{project, name})
}
