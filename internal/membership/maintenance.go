package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Evacuate takes the member with that ID out of service, whether it is online or not: new work goes to other members,
// and another member gets its database role if one can take it. Otherwise kept describes the role that it retains. If
// the member is evacuated already, or is being evacuated, Evacuate succeeds like the first call. It fails with Conflict
// while the member is being restored, and with MemberNotFound.
//
// The member's runners stop its remaining instances: as mode says if that is one of the stop modes, and otherwise as each
// instance's configuration says. Package evacuation moves instances before it calls Evacuate.
//
// It blocks until it is done, for MaintenanceTimeout at most. The leader ends an evacuation that is interrupted or
// takes longer.
func (s *Admissions) Evacuate(ctx context.Context, id, mode string, requestor *api.EventRequestor) (kept string, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.set.MaintenanceTimeout)
	defer cancel()
	mode = strings.TrimPrefix(mode, "stateful-")
	if mode != "force-stop" && mode != "stop" {
		mode = ""
	}
	if _, err := s.env.Store.Read(ctx); err != nil { // without a quorum, a read fails sooner than a proposal
		return "", err
	}
	begin := state.MemberMaintenance{ID: id, To: state.MaintenanceEvacuating, Mode: mode}
	if err := s.env.Propose(ctx, state.KindMemberMaintenance, begin, requestor); err != nil {
		return "", err
	}
	kept = s.awaitHandover(ctx, id)
	if err := s.maintain(ctx, id, state.MaintenanceEvacuating, state.MaintenanceEvacuated, requestor); err != nil {
		return "", unfinished(err)
	}
	s.env.Log.Info("member evacuated", "member", id, "role", kept)
	return kept, nil
}

// Restore takes an evacuated member back into service. It blocks and fails as Evacuate does.
func (s *Admissions) Restore(ctx context.Context, id string, requestor *api.EventRequestor) error {
	ctx, cancel := context.WithTimeout(ctx, s.set.MaintenanceTimeout)
	defer cancel()
	if err := s.maintain(ctx, id, state.MaintenanceEvacuated, state.MaintenanceRestoring, requestor); err != nil {
		return err
	}
	if err := s.maintain(ctx, id, state.MaintenanceRestoring, "", requestor); err != nil {
		return unfinished(err)
	}
	s.env.Log.Info("member restored", "member", id)
	return nil
}

// unfinished adds a hint to the error of an evacuation or restoration whose completion could not be committed.
func unfinished(err error) error {
	if !errors.Is(err, api.NoQuorum) && !errors.Is(err, api.MemberBehind) && !errors.Is(err, api.OutcomeUnknown) {
		return err
	}
	return api.AsError(err).WithHint("it has started, and the leader completes it within about a minute; see incus cluster list")
}

func (s *Admissions) maintain(ctx context.Context, id string, from, to state.MaintenanceState, requestor *api.EventRequestor) error {
	return s.env.Propose(ctx, state.KindMemberMaintenance, state.MemberMaintenance{ID: id, From: from, To: to}, requestor)
}

// awaitHandover waits, for HandoverTimeout at most, until a member that is being evacuated neither votes nor leads,
// or until no other member can take that over. It describes the role that the member retains; "" if none.
func (s *Admissions) awaitHandover(ctx context.Context, id string) string {
	ctx, cancel := context.WithTimeout(ctx, s.set.HandoverTimeout)
	defer cancel()
	for {
		view, err := s.env.Store.Read(ctx)
		switch {
		case ctx.Err() != nil:
			return "The member still has its database role: no other member has been promoted yet"
		case err != nil:
			return "The member's database role is unknown: " + err.Error()
		case mayStop(view, id) && view.IsVoter(id):
			return "Member " + view.MemberName(id) + " remains a voter: no other member can be promoted"
		case mayStop(view, id):
			return ""
		}
		sleep(ctx, handoverPoll, view.WatchMembers())
	}
}

// CheckEvacuation rejects evacuation modes that do not exist, and modes that are impossible in a cluster of that many
// members.
func CheckEvacuation(mode string, members int) error {
	if !slices.Contains([]string{"", "auto", "migrate", "live-migrate", "refresh-migrate", "stop", "stateful-stop", "force-stop"}, mode) {
		return api.Errorf(api.BadRequest, "Invalid evacuation mode %q", mode).
			WithHint("modes are auto, migrate, live-migrate, refresh-migrate, stop, stateful-stop and force-stop")
	}
	if members == 1 && mode != "" && mode != "auto" && mode != "stop" {
		return api.Errorf(api.BadRequest, "Can't perform %q evacuation on a single node cluster", mode).WithHint("use mode stop")
	}
	return nil
}

// CheckRestoration rejects restoration modes that do not exist.
func CheckRestoration(mode string) error {
	if mode != "" && mode != "skip" {
		return api.Errorf(api.BadRequest, "Invalid restore mode %q", mode).WithHint("the only mode is skip")
	}
	return nil
}

// maintenanceWatch is what the leader remembers about members in maintenance, and about members that may have to be
// healed. Its times are monotonic, and of this term.
type maintenanceWatch struct {
	// known says since when the leader knows each member. offline says since when a leader in contact with its quorum
	// has seen a member offline. unfinished has the members that are being evacuated or restored.
	known, offline firstSeen
	unfinished     map[string]unfinishedState
}

// unfinishedState is an unfinished state of maintenance, and since when the leader has seen it.
type unfinishedState struct {
	state state.MaintenanceState
	since time.Time
}

// reconcileMaintenance finishes interrupted evacuations and restorations, and evacuates members that stay offline for
// longer than cluster.healing_threshold.
func (t *term) reconcileMaintenance(ctx context.Context) {
	p := &maintenanceWatch{known: make(firstSeen), offline: make(firstSeen), unfinished: make(map[string]unfinishedState)}
	controller.Loop{Interval: t.set.MaintenanceInterval}.Run(ctx, t.env, func(ctx context.Context, _ *controller.Pass) error {
		for _, due := range t.maintenanceDue(t.env.Store.Local(), p) {
			if err := t.propose(ctx, state.KindMemberMaintenance, due); err != nil {
				if ctx.Err() == nil && !errors.Is(err, api.Conflict) { // on a conflict the member finished it itself, or is back
					t.env.Log.Warn("cannot complete a member's maintenance; retrying", "member", due.ID, "err", err)
				}
			} else {
				t.env.Log.Warn("leader changed a member's maintenance state", "member", due.ID, "state", due.To, "heal", due.Heal)
			}
		}
		return nil
	})
}

// maintenanceDue returns the maintenance transitions that the leader must propose.
func (t *term) maintenanceDue(view *raftstore.View, p *maintenanceWatch) []state.MemberMaintenance {
	members := view.Members()
	p.known.keepOnly(members)
	p.offline.keepOnly(members)
	heal := config.GetDuration(view.Config(), "cluster.healing_threshold")
	contact := t.hasContact()
	var due []state.MemberMaintenance
	for _, m := range members {
		if to, overdue := p.overdue(m, t.set.MaintenanceTimeout); overdue {
			due = append(due, state.MemberMaintenance{ID: m.ID, From: m.Maintenance, To: to})
		}
		silent, _ := t.silence(m.ID, p.known.since(m.ID))
		if !contact || !m.Offline || m.Maintenance != "" || m.ID == t.env.Store.ID() || view.IsDownForUpgrade(m) {
			delete(p.offline, m.ID)
		} else if offline := time.Since(p.offline.since(m.ID)); heal > 0 && silent >= heal && offline >= t.set.HealConfirm {
			due = append(due, state.MemberMaintenance{ID: m.ID, To: state.MaintenanceEvacuated, Heal: true})
		}
	}
	return due
}

// overdue reports whether m has been evacuating or restoring for longer than limit, so that the member that worked on
// it must be gone. to is the state in which m then ends. Moving instances has no limit: the member resumes that itself.
func (p *maintenanceWatch) overdue(m *state.Member, limit time.Duration) (to state.MaintenanceState, overdue bool) {
	ends := map[state.MaintenanceState]state.MaintenanceState{
		state.MaintenanceEvacuating: state.MaintenanceEvacuated, state.MaintenanceRestoring: "",
	}
	to, on := ends[m.Maintenance]
	if !on || m.IsMovingInstances() {
		delete(p.unfinished, m.ID)
		return "", false
	}
	h := p.unfinished[m.ID]
	if h.state != m.Maintenance {
		h = unfinishedState{m.Maintenance, time.Now()}
		p.unfinished[m.ID] = h
	}
	return to, time.Since(h.since) >= limit
}

// hasContact reports whether a majority of the voters has answered just now. Without this check a leader that was
// partitioned or paused, would wrongly find every other member silent.
func (t *term) hasContact() bool {
	voters, answering := 0, 0
	for _, s := range t.raft.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		if s.ID == t.env.Store.ID() || t.answers(s.ID) {
			answering++
		}
	}
	return majority(answering, voters)
}
