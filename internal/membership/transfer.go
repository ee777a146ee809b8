package membership

import (
	"context"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A LeadingStore is the replicated store with Raft, on the member that is the leader.
type LeadingStore interface {
	ID() string
	Local() *raftstore.View
	Raft
}

// Transfer hands leadership to the member with the ID to, or to the best one if to is empty. It returns the ID of
// that member once it leads. It is harmless if the member leads already. It fails with CannotLead or MemberOffline,
// which say why the member cannot lead; with Unavailable if leadership did not change; and with a *NotLeaderError on
// a member that does not lead. It blocks until done or ctx ends.
func Transfer(ctx context.Context, store LeadingStore, set Settings, to string) (leader string, err error) {
	set = set.withDefaults()
	view := store.Local()
	if view.Leader != store.ID() {
		return "", &NotLeaderError{ID: view.Leader}
	}
	if to == store.ID() {
		return to, nil
	}
	next, err := awaitNext(ctx, store, set, to)
	if err != nil {
		return "", err
	}
	leader, err = store.TransferLeadership(ctx, next...)
	switch {
	case err == nil:
		return leader, nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("transfer leadership: %w", err)
	}
	return "", api.Errorf(api.Unavailable, "Leadership was not transferred: %v", err).
		WithHint("incus cluster list shows the leader, and incus cluster doctor finds slow members")
}

// awaitNext returns the members that may lead next: the one with the ID to, or all successors if to is empty. A new leader has
// not heard all members yet, and a member may lack the newest entries for a moment. awaitNext waits for that, for
// retryTimeout at most.
func awaitNext(ctx context.Context, store LeadingStore, set Settings, to string) (next []string, err error) {
	const (
		retryTimeout = 2 * time.Second
		interval     = 10 * time.Millisecond
	)
	for start := time.Now(); ; {
		view := store.Local()
		members := candidates(view.View, store.Servers(), store.ID(), func(id string) bool {
			silent, heard := store.LastAnswer(id)
			return heard && silent <= set.AnswerWithin && store.CaughtUp(id)
		})
		next, soon, err := chooseNext(members, to, memberName(view, to))
		if err == nil || !soon || time.Since(start) >= retryTimeout || !wait.Sleep(ctx, interval) {
			return next, err
		}
	}
}

// chooseNext returns the members that may lead next: the one with the ID to, called name, or all successors if to is
// empty. If it rejects, soon says that the refusal may end when a member answers.
func chooseNext(members []Candidate, to, name string) (next []string, soon bool, err error) {
	if to != "" {
		soon, err = mayLead(members, to, name)
		return []string{to}, soon, err
	}
	next = successors(members)
	if len(next) > 0 {
		return next, false, nil
	}
	for i := range members {
		soon = soon || members[i].Online && !members[i].Ready
		members[i].Ready = members[i].Online
	}
	return nil, soon && len(successors(members)) > 0,
		api.Errorf(api.CannotLead, "No other member can become leader: no other voter is online and caught up")
}

// successors returns the IDs of the voters that can lead after the current leader. They are ready, and no witnesses, which
// would hand leadership back. Those that will keep their vote come first.
func successors(members []Candidate) []string {
	var staying, leaving []string
	for _, m := range inOrder(members) {
		switch {
		case m.Leader || !m.Voter || !m.Ready || m.Fenced || m.Witness:
		case m.steady() && m.Role == state.RoleVoter:
			staying = append(staying, m.ID)
		default:
			leaving = append(leaving, m.ID)
		}
	}
	return append(staying, leaving...)
}

// mayLead fails with the reason why the member id, called name, cannot lead next. soon says that this ends when the
// member answers.
func mayLead(members []Candidate, id, name string) (soon bool, err error) {
	for _, m := range inOrder(members) {
		switch {
		case m.ID != id:
			continue
		case against(m) != "":
			return false, api.Errorf(api.CannotLead, "Cluster member %q cannot lead: %s", name, against(m))
		case m.Witness:
			return false, api.Errorf(api.CannotLead, "Cluster member %q is a witness, which leads only while no other member can", name)
		case !m.Online:
			return false, api.Errorf(api.MemberOffline, "Cluster member %q is offline", name)
		case !m.Voter || m.Role != state.RoleVoter:
			return false, api.Errorf(api.CannotLead, "Cluster member %q cannot lead: it is not a voter", name)
		case !m.Ready:
			return true, api.Errorf(api.CannotLead, "Cluster member %q cannot lead: it is unreachable or has not caught up", name)
		}
		return false, nil
	}
	return false, api.Errorf(api.MemberNotFound, "Cluster member not found")
}
