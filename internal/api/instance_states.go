package api

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// getStates is where a member serves the runtime states of its instances.
var getStates = peer.Get[map[string]api.InstanceState]("/internal/instances/states")

const (
	// stateTimeout bounds a member's response with states, and probeTimeout its response to a probe: a hung member must
	// not delay the list.
	stateTimeout = 5 * time.Second
	probeTimeout = 600 * time.Millisecond
	// maxStateIDs is the maximum number of IDs in a request for states. Beyond that, all states are requested.
	maxStateIDs = 200
)

func stateIn(all map[string]api.InstanceState, i *state.Instance) *api.InstanceState {
	if now, ok := all[i.ID]; ok {
		return &now
	}
	return nil
}

// shownState is stateIn for a reply, in which a restricted caller must not see the host's paths.
func (c *call) shownState(all map[string]api.InstanceState, i *state.Instance) *api.InstanceState {
	now := stateIn(all, i)
	if now != nil {
		now.Outage = c.maskText(now.Outage)
	}
	return now
}

// states collects the runtime states of instances from their owners. Members that do not answer in time are left out.
func (s *Server) states(ctx context.Context, view *raftstore.View, rows []*state.Instance, usage bool) map[string]api.InstanceState {
	owners := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !ownsAny(m.ID, rows) })
	return s.collectStates(ctx, s.probeMembers(ctx, owners), rows, detailOf(usage, false))
}

// detailOf returns the detail of the states in a reply. A summary has only the addresses of the usage.
func detailOf(usage, summary bool) instances.Detail {
	switch {
	case usage && summary:
		return instances.WithAddresses
	case usage:
		return instances.WithUsage
	}
	return instances.StatusOnly
}

func ownsAny(member string, rows []*state.Instance) bool {
	return slices.ContainsFunc(rows, func(i *state.Instance) bool { return i.MemberID == member })
}

// probeMembers starts probing members. The returned function waits for the probes, and returns the responsive members.
func (s *Server) probeMembers(ctx context.Context, members []*state.Member) func() []*state.Member {
	responsive := make(chan []*state.Member, 1)
	go func() {
		responsive <- slices.Collect(maps.Keys(askWithin(ctx, s, probeTimeout, members, peer.Ping)))
	}()
	return func() []*state.Member { return <-responsive }
}

// collectStates is states for members that are already being probed.
func (s *Server) collectStates(
	ctx context.Context, responsive func() []*state.Member, rows []*state.Instance, detail instances.Detail,
) map[string]api.InstanceState {
	ids := make([]string, len(rows))
	for n, i := range rows {
		ids[n] = i.ID
	}
	all := map[string]api.InstanceState{}
	if ownsAny(s.cfg.Store.ID(), rows) {
		all = s.cfg.Instances.Status.States(ctx, ids, detail)
	}
	query := url.Values{"usage": {strconv.FormatBool(detail != instances.StatusOnly)}}
	if detail == instances.WithAddresses {
		query.Set("summary", "true")
	}
	if len(ids) <= maxStateIDs {
		query["ids"] = ids
	}
	owners := slices.DeleteFunc(responsive(), func(m *state.Member) bool { return !ownsAny(m.ID, rows) })
	for _, theirs := range askWithin(ctx, s, stateTimeout, owners, getStates.With("?"+query.Encode())) {
		maps.Copy(all, theirs)
	}
	return all
}

// statesGet serves the runtime states of this member's instances to another member: GET /internal/instances/states.
func (s *Server) statesGet(c *call, _ peer.None) (map[string]api.InstanceState, error) {
	usage, err := boolean(c, "usage")
	if err != nil {
		return nil, err
	}
	query := c.URL.Query()
	ids := slices.Concat(query["id"], query["ids"]) // release 0.5.0 sends a single one as id
	return s.cfg.Instances.Status.States(c.Context(), ids, detailOf(usage, query.Has("summary"))), nil
}
