package membership

import (
	"context"
	"slices"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A StoppingStore is the replicated store on a member that is about to stop.
type StoppingStore interface {
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
	ReadOrStale(ctx context.Context) (*raftstore.View, error)
	Local() *raftstore.View
	// ID is the ID of this member.
	ID() string
}

const (
	// handoverPoll is how often a stopping member checks who leads. No change of the tables tells it that.
	handoverPoll = 20 * time.Millisecond
	// leaderless is how long a stopping member waits while there is no leader: only a leader can hand over its role.
	leaderless = time.Second
)

// StepDown tells the cluster that this member is about to stop, and whether it has stopped its containers. It then waits
// until the member neither votes nor leads, or until no other member can take that over. It does not wait on a standalone
// server, in the last member, or without a quorum. It fails when ctx ends first; the member may stop all the same.
func StepDown(ctx context.Context, store StoppingStore, hasShutDown bool, now func() time.Time) error {
	if view := store.Local(); !view.Cluster().Enabled || len(view.Members()) < 2 {
		return nil
	}
	view, err := store.ReadOrStale(ctx)
	if err != nil || !view.HasQuorum() {
		return err
	}
	m, ok := view.Member(store.ID())
	if !ok {
		return nil
	}
	if !m.Stopping {
		body := state.MemberStopping{ID: m.ID, Stopping: true, ShutDown: hasShutDown && view.Has(state.FeatureIntent)}
		if _, err := raftstore.Propose(ctx, store, state.KindMemberStopping, now(), nil, body); err != nil {
			return err
		}
	}
	var since time.Time // since when there has been no leader
	for {
		view := store.Local()
		switch {
		case view.Leader == "" && since.IsZero():
			since = time.Now()
		case view.Leader == "" && time.Since(since) >= leaderless, view.Leader != "" && mayStop(view, store.ID()):
			return nil
		case view.Leader != "":
			since = time.Time{}
		}
		if !sleep(ctx, handoverPoll, view.WatchMembers()) {
			return ctx.Err()
		}
	}
}

// mayStop reports whether the member id has nothing left to hand over in view, or no other member can take it. It
// assumes that all online members have the log.
func mayStop(view *raftstore.View, id string) bool {
	m, ok := view.Member(id)
	switch {
	case !ok:
		return true
	case !view.IsVoter(id) && view.Leader != id:
		return true
	case !m.Stopping && m.Maintenance != state.MaintenanceEvacuating && m.Maintenance != state.MaintenanceEvacuated:
		return false // the change that it stops has not arrived here yet
	}
	members := inOrder(candidates(view.View, view.Servers(), view.Leader, func(string) bool { return true }))
	if wantedRoles(members, targets(view.View))[id] != state.RoleVoter {
		return false
	}
	if view.Leader != id {
		return true
	}
	return !slices.ContainsFunc(members, func(c Candidate) bool { return c.Voter && c.Online && c.steady() && c.ID != id })
}
