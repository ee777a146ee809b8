package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Raft reports the state of the other members to the leader, and changes Raft's configuration. A change blocks until it
// is committed or ctx ends. A failed change may still have taken effect.
type Raft interface {
	// Servers is Raft's latest configuration.
	Servers() []state.Server
	AddNonvoter(ctx context.Context, id string) error
	Promote(ctx context.Context, id string) error
	Demote(ctx context.Context, id string) error
	Remove(ctx context.Context, id string) error
	// TransferLeadership tries the members in the given order, and returns the one that leads.
	TransferLeadership(ctx context.Context, to ...string) (leader string, err error)
	// LastAnswer returns how long ago a member answered this one, by the monotonic clock. heard is false if it never
	// did.
	LastAnswer(id string) (ago time.Duration, heard bool)
	// SilentFor returns for how long a member has answered neither this leader nor earlier ones. silent is false if
	// the member answers.
	SilentFor(id string) (ago time.Duration, silent bool)
	// Answered yields a value when a member answers after a silence.
	Answered() <-chan struct{}
	// CaughtUp reports whether a member has all but the newest entries.
	CaughtUp(id string) bool
	// BuildKnows is the highest command version that a member's build knows; 0 if the member has not said.
	BuildKnows(id string) int
	// Distance returns the shortest recent round trip to a member. measured is false if there are too few.
	Distance(id string) (distance time.Duration, measured bool)
	// VoterDistances asks a member for its distances to the other voters that answer it.
	VoterDistances(ctx context.Context, id string) ([]time.Duration, error)
}

// A Leader runs the leader-only loops. It tracks liveness, plans roles, and reconciles Raft's configuration with the
// state. It expires tokens, joins and maintenance operations, renews the cluster certificate, and maintains the
// warnings.
type Leader struct {
	env  controller.Env
	raft Raft
	set  Settings
}

// NewLeader returns the leader's work on env.Store and raft, which begins with Run.
func NewLeader(env controller.Env, raft Raft, set Settings) *Leader {
	return &Leader{env: env, raft: raft, set: set.withDefaults()}
}

// Run works until ctx ends, which must be when this member stops leading. Run must begin only when the local database
// has applied all entries of earlier terms. It may run again in a later term.
func (l *Leader) Run(ctx context.Context) {
	t := &term{Leader: l, start: time.Now()}
	var wg sync.WaitGroup
	wg.Go(func() { t.trackLiveness(ctx) })
	wg.Go(func() { t.reconcileRoles(ctx) })
	wg.Go(func() { t.sweep(ctx) })
	wg.Go(func() { t.endRemovals(ctx) })
	wg.Go(func() { t.finishUpgrade(ctx) })
	if l.env.AwaitFormat(ctx) {
		wg.Go(func() { t.reconcileMaintenance(ctx) })
		wg.Go(func() { t.maintainCertificate(ctx) })
		wg.Go(func() { t.reconcileWarnings(ctx) })
		wg.Go(func() { t.followDistances(ctx) })
	}
	wg.Wait()
}

// A term is one period in which this member leads.
type term struct {
	*Leader
	start time.Time // monotonic
}

// propose proposes one change. It also fails when the outcome is unknown: the loops reread the state anyway.
func (t *term) propose(ctx context.Context, kind string, body any) error {
	return t.env.ProposeWithin(ctx, t.set.ChangeTimeout, kind, body, nil)
}

// silence returns how long a member has not answered. A member that this leader has not heard yet counts as silent
// since known, the moment when the leader first saw it, or since an earlier leader last heard it: a change of leader
// does not begin the count anew. The earlier leaders' word counts only after SettleTime, when every online member has
// had the time to answer.
func (t *term) silence(id string, known time.Time) (d time.Duration, heard bool) {
	if ago, ever := t.raft.LastAnswer(id); ever && ago <= time.Since(t.start) {
		return ago, true
	}
	d = time.Since(known)
	if ago, silent := t.raft.SilentFor(id); silent && time.Since(t.start) >= t.set.SettleTime {
		d = max(d, ago)
	}
	return d, false
}

// firstSeen remembers since when, in this term, the leader knows each member.
type firstSeen map[string]time.Time

// since returns since when the leader knows id. If it did not know it yet, that is now.
func (f firstSeen) since(id string) time.Time {
	at, ok := f[id]
	if !ok {
		at = time.Now()
		f[id] = at
	}
	return at
}

// keepOnly forgets every ID that is not among members.
func (f firstSeen) keepOnly(members []*state.Member) {
	ids := collect.Map(members, func(m *state.Member) string { return m.ID })
	maps.DeleteFunc(f, func(id string, _ time.Time) bool { return !slices.Contains(ids, id) })
}

// sleep waits for d, or for a value from wake if that is not nil. It reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// reconcileRoles plans roles and reconciles Raft's configuration with them. Each iteration decides both from the same
// observation, roles first, so a member that dies before its promotion is replaced in the plan before Raft is changed.
func (t *term) reconcileRoles(ctx context.Context) {
	controller.Loop{Watch: controller.Members}.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error {
		// Raft's servers are read before the view, so pass.View is too early. Raft gets a server only after its row was
		// written, so a server without a row in the later view has lost that row.
		servers := t.raft.Servers()
		view := t.env.Store.Local()
		pass.RepeatIn(t.roleStep(ctx, view, servers))
		return nil
	})
}

// roleStep makes one change, if one is due, and returns how long to wait before the next iteration. 0 means no wait.
func (t *term) roleStep(ctx context.Context, view *raftstore.View, servers []state.Server) time.Duration {
	if len(servers) == 0 || view.Cluster().Leader != t.env.Store.ID() {
		return t.set.RetryInterval // not leading any more, or closing
	}
	members := t.candidates(view, servers)
	idle := time.Until(wait.Coalesce(time.Now(), t.set.PlanInterval)) // Loop.Interval would also shorten the pause after a failure
	if slices.ContainsFunc(members, func(c Candidate) bool { return c.Online && !c.Ready }) {
		if time.Since(t.start) < t.set.SettleTime {
			return t.set.CatchUpInterval
		}
		idle = t.set.CatchUpInterval
	}
	if changes := Plan(members, targets(view.View)); len(changes) > 0 {
		return t.assign(ctx, view, changes)
	}
	seats := seats(view.View, servers, members)
	step, ok := nextStep(seats)
	if !ok {
		return idle
	}
	return t.applyStep(ctx, view, step, seats)
}

func targets(view *state.View) Targets {
	values := view.Config()
	return Targets{
		Voters:  int(config.GetInt(values, "cluster.max_voters")),
		Standby: int(config.GetInt(values, "cluster.max_standby")),
	}
}

// assign writes roles into the state. That change wakes the loop again.
func (t *term) assign(ctx context.Context, view *raftstore.View, changes []state.RoleChange) time.Duration {
	if err := t.propose(ctx, state.KindMemberRole, state.MemberRole{Changes: changes}); err != nil {
		if ctx.Err() == nil {
			t.env.Log.Warn("Database roles were not changed; retrying", "err", err)
		}
		return t.set.RetryInterval
	}
	for _, c := range changes {
		t.env.Log.Info("Database role changed", "member", memberName(view, c.ID), "role", c.Role)
	}
	return t.set.RetryInterval // woken at once by the change itself
}

// applyStep makes one change of Raft's configuration.
func (t *term) applyStep(ctx context.Context, view *raftstore.View, step Step, seats []Seat) time.Duration {
	stepCtx, cancel := context.WithTimeout(ctx, t.set.ChangeTimeout)
	defer cancel()
	var err error
	switch step.Kind {
	case StepAdd:
		err = t.raft.AddNonvoter(stepCtx, step.ID)
	case StepPromote:
		err = t.raft.Promote(stepCtx, step.ID)
	case StepDemote:
		err = t.raft.Demote(stepCtx, step.ID)
	case StepRemove:
		err = t.raft.Remove(stepCtx, step.ID)
	case StepTransfer:
		_, err = t.raft.TransferLeadership(stepCtx, nextLeaders(seats)...)
	}
	switch {
	case ctx.Err() != nil: // the next leader looks again
		return t.set.RetryInterval
	case err != nil:
		t.env.Log.Warn("Raft's configuration was not changed; retrying", "step", step.Kind, "member", memberName(view, step.ID), "err", err)
		return t.set.RetryInterval
	}
	t.env.Log.Info("Raft's configuration changed", "step", step.Kind, "member", memberName(view, step.ID))
	return 0
}

// memberName returns the member's name, or its ID if the member is gone.
func memberName(view *raftstore.View, id string) string {
	if m, ok := view.Member(id); ok && m.Name != "" {
		return m.Name
	}
	return id
}

// candidates gathers the active members for the planner, as this leader sees them.
func (t *term) candidates(view *raftstore.View, servers []state.Server) []Candidate {
	return candidates(view.View, servers, t.env.Store.ID(), func(id string) bool {
		return t.answers(id) && t.raft.CaughtUp(id)
	})
}

// candidates combines what the state and Raft say about each active member. ready reports whether an online member
// may be given a role.
func candidates(view *state.View, servers []state.Server, leader string, ready func(id string) bool) []Candidate {
	voter := make(map[string]bool, len(servers))
	for _, s := range servers {
		voter[s.ID] = s.Voter
	}
	var out []Candidate
	for _, m := range view.Members() {
		if m.Fenced != 0 {
			continue // a member of an earlier incarnation of the cluster can hold no role
		}
		c := Candidate{
			ID:     m.ID,
			Number: m.Number,
			Domain: m.FailureDomain,
			Role:   m.Role,
			Voter:  voter[m.ID],
			Leader: m.ID == leader,
			Online: !m.Offline || m.ID == leader,
			Client: slices.Contains(m.Roles, api.RoleDatabaseClient),

			Evacuated: m.Maintenance == state.MaintenanceEvacuating || m.Maintenance == state.MaintenanceEvacuated,
			Stopping:  m.Stopping || view.IsInstalling(m.ID),
			Leaving:   m.Removal != nil,
			Fenced:    m.Fenced != 0,
			Witness:   m.Witness,
		}
		c.Ready = c.Leader || c.Online && ready(m.ID)
		out = append(out, c)
	}
	return out
}

// settleTimeout limits how long Settle waits.
const settleTimeout = 2 * time.Second

// Settle waits after a join or a removal until the planner has nothing left to do, for settleTimeout at most. So a list
// that is read next shows the roles as they stay.
func Settle(ctx context.Context, r interface {
	Read(ctx context.Context) (*raftstore.View, error)
}) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		view, err := r.Read(ctx)
		if err != nil || RolesSettled(view.View) {
			return
		}
		select {
		case <-view.WatchMembers():
		case <-ctx.Done():
			return
		}
	}
}

// RolesSettled reports whether view leaves nothing to do for the planner and for Raft's configuration, provided that
// all online members have the log.
func RolesSettled(view *state.View) bool {
	servers := view.Servers()
	all := candidates(view, servers, view.Cluster().Leader, func(string) bool { return true })
	if len(Plan(all, targets(view))) > 0 {
		return false
	}
	_, more := nextStep(seats(view, servers, all))
	return !more
}

// answers reports whether a member answered within AnswerWithin.
func (t *term) answers(id string) bool {
	silent, heard := t.silence(id, t.start)
	return heard && silent <= t.set.AnswerWithin
}

// seats combines what Raft and the state say about each server, in the order of the members' numbers. Servers that
// are not members come first.
func seats(view *state.View, servers []state.Server, members []Candidate) []Seat {
	inRaft := make(map[string]state.Server, len(servers))
	var out []Seat
	for _, s := range servers {
		inRaft[s.ID] = s
		if _, known := view.Member(s.ID); !known {
			out = append(out, Seat{ID: s.ID, InRaft: true, Voter: s.Voter})
		}
	}
	for _, c := range members {
		_, in := inRaft[c.ID]
		out = append(out, Seat{
			ID: c.ID, Number: c.Number, Known: !c.Fenced, InRaft: in, Voter: c.Voter,
			Wanted: c.Role == state.RoleVoter && !c.Fenced, Leader: c.Leader, Online: c.Online, Ready: c.Ready,
			Yields: c.yields() || c.Leaving, Witness: c.Witness,
		})
	}
	for _, m := range view.Joining() {
		s, in := inRaft[m.ID]
		out = append(out, Seat{ID: m.ID, Number: m.Number, Known: true, Joining: true, InRaft: in, Voter: s.Voter})
	}
	return out
}
