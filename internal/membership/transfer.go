package membership

import (
	"context"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/wait"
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
	to, err = awaitNext(ctx, store, set, to)
	if err != nil {
		return "", err
	}
	if err := store.TransferLeadership(ctx, to); err != nil {
		if ctx.Err() != nil {
			return "", fmt.Errorf("transfer leadership: %w", err)
		}
		return "", api.Errorf(api.Unavailable, "Leadership was not transferred to cluster member %q: %v", memberName(store.Local(), to), err).
			WithHint("incus cluster list shows the leader")
	}
	return to, nil
}

// awaitNext chooses which member leads next: the one with the ID to, or the best one if to is empty. A new leader has
// not heard all members yet, and a member may lack the newest entries for a moment. awaitNext waits for that, for
// retryTimeout at most.
func awaitNext(ctx context.Context, store LeadingStore, set Settings, to string) (next string, err error) {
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

// chooseNext chooses among members which one leads next: the one with the ID to, called name, or the best one if to
// is empty. If it rejects, soon says that the refusal may end when a member answers.
func chooseNext(members []Candidate, to, name string) (next string, soon bool, err error) {
	if to != "" {
		soon, err = mayLead(members, to, name)
		return to, soon, err
	}
	next = successor(members)
	if next != "" {
		return next, false, nil
	}
	for i := range members {
		soon = soon || members[i].Online && !members[i].Ready
		members[i].Ready = members[i].Online
	}
	return "", soon && successor(members) != "",
		api.Errorf(api.CannotLead, "No other member can become leader: no other voter is online and caught up")
}

// successor returns the ID of the voter that should lead after the current leader; "" if none can. The voter must be
// ready, and not a witness, which would hand leadership back. One that will keep its vote is preferred.
func successor(members []Candidate) string {
	members = inOrder(members)
	best := ""
	for _, m := range members {
		switch {
		case m.Leader || !m.Voter || !m.Ready || m.Fenced || m.Witness:
		case m.steady() && m.Role == state.RoleVoter:
			return m.ID
		case best == "":
			best = m.ID
		}
	}
	return best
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
