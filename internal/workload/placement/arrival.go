package placement

import (
	"context"
	"errors"
	"maps"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// An Arrival is a set of instances and custom volumes that are restored onto one member, because disk devices connect them.
type Arrival struct {
	// Project is that of the volumes, if there are no instances.
	Project string
	// Instances need not have rows.
	Instances []*state.Instance
	// Disk has the size of the data by pool, in bytes.
	Disk map[string]int64
	// Former is the name of the member that had them; "" if it is unknown.
	Former string
	// Avoid has the IDs of the members that have another volume with the name of one of these.
	Avoid []string
	// Member is the ID of the member that has a part of them already, which leaves no choice; otherwise "".
	Member string
}

// PlaceArrival chooses the member for restored data, and counts them for the next decisions. If no member has room, one is chosen
// nevertheless, because the sizes are estimates. It blocks while it asks members for their capacity.
func (p *Planner) PlaceArrival(ctx context.Context, a Arrival) (*state.Member, error) {
	view := p.ledger.view
	if m, ok := view.Member(a.Member); ok {
		p.ledger.reserveUsage(&Request{Disk: a.Disk}, m.ID)
		return m, nil
	}
	req, parts, err := describeArrival(view, a)
	if err != nil {
		return nil, err
	}
	sv := p.service.newSurvey(&req, measureTimeout+time.Second, p.capacities)
	for ctx.Err() == nil {
		d := Choose(req, p.ledger.candidates(&req, sv))
		if d.Member == nil {
			return nil, d.err()
		}
		if !sv.knows(d.Member) {
			sv.ask(ctx, view, d.Member)
			continue
		}
		for _, part := range parts {
			p.ledger.reserve(&part, d.Member.ID)
		}
		p.ledger.reserveUsage(&req, d.Member.ID)
		return d.Member, nil
	}
	return nil, ctx.Err()
}

// describeArrival returns one request for the whole arrival, and one without sizes for each instance. The first instance decides the
// project's restrictions and the groups.
func describeArrival(view *state.View, a Arrival) (whole Request, parts []Request, err error) {
	for _, i := range a.Instances {
		part, err := describe(view, i, recordedGroup(view, i))
		if err != nil {
			return whole, nil, err
		}
		if !i.Running {
			part.MemoryLimit = MemoryLimit{}
		}
		parts = append(parts, part)
	}
	if len(parts) > 0 {
		whole = parts[0]
	} else if whole.AllowedGroups, err = allowedGroups(view, a.Project, ""); err != nil {
		return whole, nil, err
	}
	whole.Disk, whole.Devices, whole.MemoryLimit = maps.Clone(a.Disk), map[string]map[string]string{}, MemoryLimit{}
	for _, part := range parts {
		whole.MemoryLimit.Bytes += part.MemoryLimit.Bytes
		whole.MemoryLimit.Percent += part.MemoryLimit.Percent
		for name, device := range part.Devices {
			if !state.IsVolumeDevice(device) { // the volumes arrive too
				whole.Devices[part.Name+"/"+name] = device
			}
		}
	}
	whole.Avoid = a.Avoid
	whole.Instances = collect.Map(a.Instances, func(i *state.Instance) *state.Instance { return withProfiles(view, i) })
	if m, ok := view.MemberByName(a.Former); ok {
		whole.Former = m.ID
	}
	return whole, parts, nil
}

// recordedGroup returns the cluster group that an instance was placed in; "" if there is none, or if it no longer exists.
func recordedGroup(view *state.View, i *state.Instance) string {
	if _, exists := view.Group(i.Config[state.ClusterGroupKey]); exists {
		return i.Config[state.ClusterGroupKey]
	}
	return ""
}

// Responds reports whether a member can be reached now. It blocks for some seconds if it cannot.
func (s *Service) Responds(ctx context.Context, m *state.Member) bool {
	if m.ID == s.cfg.Store.ID() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	_, err := peer.Ping.Call(ctx, s.cfg.Peer, m, peer.None{})
	return err == nil || errors.As(err, new(*peer.Refusal))
}
