package state

import (
	"cmp"

	"incusd/api"
)

// A MaintenanceState is the progress of an evacuation or a restoration. It is empty for a member in service.
type MaintenanceState string

// Maintenance states.
const (
	MaintenanceEvacuating MaintenanceState = "evacuating"
	MaintenanceEvacuated  MaintenanceState = "evacuated"
	MaintenanceRestoring  MaintenanceState = "restoring"
)

// An AutoEvacuation is the cause of an evacuation that nobody has asked for. The containers that it stops are outages.
type AutoEvacuation string

// The causes of automatic evacuations.
const (
	EvacuatedByHealing  AutoEvacuation = "healing"
	EvacuatedAtShutdown AutoEvacuation = "shutdown"
)

// The modes in which a member moves instances during its evacuation or restoration. Command version 3 introduced them.
const (
	// ModeAuto leaves the action to each instance's configuration.
	ModeAuto = "auto"
	// ModeMigrate moves all instances.
	ModeMigrate = "migrate"
)

// MovesInstances reports whether a mode of maintenance is ModeAuto or ModeMigrate.
func MovesInstances(mode string) bool { return mode == ModeAuto || mode == ModeMigrate }

// IsMovingInstances reports whether the member is moving instances away or back. Only it ends that state, unless a request
// does.
func (m *Member) IsMovingInstances() bool {
	return (m.Maintenance == MaintenanceEvacuating || m.Maintenance == MaintenanceRestoring) && MovesInstances(m.MaintenanceMode)
}

// RunsInstances reports whether the member's maintenance state lets its containers run.
func (m *Member) RunsInstances() bool { return m.Maintenance == "" || m.IsMovingInstances() }

// AcceptsInstances reports whether the member's maintenance state lets it become the owner of an instance.
func (m *Member) AcceptsInstances() bool {
	return m.RunsInstances() && m.Maintenance != MaintenanceEvacuating
}

// A transition is a change of the maintenance state.
type transition struct{ from, to MaintenanceState }

// transitions holds the allowed transitions with their lifecycle events, if any.
var transitions = map[transition]string{
	{"", MaintenanceEvacuating}:                   "",
	{MaintenanceEvacuating, MaintenanceEvacuated}: "cluster-member-evacuated",
	{MaintenanceEvacuating, ""}:                   "", // the evacuation failed
	{MaintenanceEvacuated, MaintenanceRestoring}:  "",
	{MaintenanceRestoring, ""}:                    "cluster-member-restored",
	{MaintenanceRestoring, MaintenanceEvacuated}:  "", // the restoration failed
}

const (
	KindMemberStopping    = "member.stopping"
	KindMemberMaintenance = "member.maintenance"
)

var maintenanceCommands = []command{
	declare(KindMemberStopping, applyMemberStopping, requireAdmin),
	declare(KindMemberMaintenance, applyMemberMaintenance, authorizeMaintenance),
}

// MemberStopping is the body of "member.stopping": a member is about to stop, or is back. It is harmless
// when repeated, and rejected with MemberNotFound if there is no such active member.
type MemberStopping struct {
	ID       string `json:"id"`
	Stopping bool   `json:"stopping"`
	ShutDown bool   `json:"shut_down,omitempty"`
}

func (b *MemberStopping) requires() Feature { return requiredIf(b.ShutDown, FeatureIntent) }

func applyMemberStopping(tx *transaction, b *MemberStopping) (any, error) {
	m, ok := activeMember(tx.Txn, b.ID)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if m.Stopping != b.Stopping || m.ShutDown != b.ShutDown {
		m = m.Clone()
		m.Stopping, m.ShutDown = b.Stopping, b.ShutDown
		memberTable.put(tx, m)
	}
	return nil, nil
}

// MemberMaintenance is the body of "member.maintenance": a member's maintenance state changes from From to
// To. It is rejected, with the protocol's message, while the opposite operation is in progress. Starting an evacuation
// or restoration that has already started or finished changes only Mode and Member.AutoEvacuation, so that scripts can be
// rerun; members with command version 1 reject that. Finishing is idempotent, because both the member that does the work
// and the leader, which finishes abandoned operations, may report it. The command is rejected with MemberNotFound if there
// is no such member.
type MemberMaintenance struct {
	ID   string           `json:"id"`
	From MaintenanceState `json:"from,omitempty"`
	To   MaintenanceState `json:"to,omitempty"`
	// Heal takes a member that is offline directly from no maintenance to evacuated.
	Heal bool `json:"heal,omitempty"`
	// Mode is stop or force-stop, which is how the evacuation stops all instances, or ModeAuto or ModeMigrate. If it is
	// empty, nothing moves, and each instance's configuration decides how it stops.
	Mode string `json:"mode,omitempty"`
}

func applyMemberMaintenance(tx *transaction, b *MemberMaintenance) (any, error) {
	m, ok := memberTable.get(tx.Txn, primary, b.ID)
	switch {
	case !ok:
		return nil, refuse(api.MemberNotFound)
	case m.State != MemberActive:
		return nil, api.Errorf(api.Conflict, "Cannot evacuate or restore a pending cluster member")
	}
	action, legal := transitions[transition{b.From, b.To}]
	if b.Heal {
		action, legal = "cluster-member-healed", b.From == "" && b.To == MaintenanceEvacuated
	}
	begins := b.To == MaintenanceEvacuating || b.To == MaintenanceRestoring
	switch {
	case !legal:
		return nil, badRequest("a member does not go from maintenance %q to %q", b.From, b.To)
	case m.Maintenance == b.To && !begins:
		return nil, nil
	case begins && m.Maintenance != b.From && tx.has(featureMaintenanceModes) && hasBegun(m.Maintenance, b.To):
		mode, auto := cmp.Or(b.Mode, m.MaintenanceMode), tx.autoEvacuationAfter(m, b)
		if mode != m.MaintenanceMode || auto != m.AutoEvacuation {
			m = m.Clone()
			m.MaintenanceMode, m.AutoEvacuation = mode, auto
			memberTable.put(tx, m)
		}
		return nil, nil
	case m.Maintenance != b.From:
		return nil, MaintenanceConflict(m, b.To)
	case b.Heal && !m.Offline:
		return nil, api.Errorf(api.Conflict, "Cluster member %q is online again", m.Name)
	case b.Heal && tx.view().IsDownForUpgrade(m):
		return nil, api.Errorf(api.Conflict, "Cluster member %q is being upgraded", m.Name)
	}
	m = m.Clone()
	m.AutoEvacuation = tx.autoEvacuationAfter(m, b)
	m.Maintenance, m.MaintenanceSince = b.To, tx.now
	if begins {
		m.MaintenanceMode = b.Mode
	}
	memberTable.put(tx, m)
	tx.followMaintenance(m, b.From)
	if action != "" {
		tx.emit(action, source("/1.0/cluster/members", m.Name), nil)
	}
	return nil, nil
}

// autoEvacuationAfter returns Member.AutoEvacuation after a valid command. A user who repeats an automatic evacuation
// accepts its stops.
func (tx *transaction) autoEvacuationAfter(m *Member, b *MemberMaintenance) AutoEvacuation {
	evacuates := b.To == MaintenanceEvacuating
	switch {
	case !tx.has(FeatureIntent), b.To == "":
		return ""
	case b.Heal:
		return EvacuatedByHealing
	case evacuates && (tx.cmd.Requestor != nil || tx.view().rolloutEvacuates(m.ID)):
		return ""
	case evacuates && m.Maintenance == "":
		return EvacuatedAtShutdown
	}
	return m.AutoEvacuation
}

// hasBegun reports whether the evacuation or restoration that begins with the state to is in progress or done.
func hasBegun(now, to MaintenanceState) bool {
	done := map[MaintenanceState]MaintenanceState{MaintenanceEvacuating: MaintenanceEvacuated, MaintenanceRestoring: ""}
	return now == to || now == done[to]
}

// MaintenanceConflict returns the error for an invalid transition. It names the current state of m.
func MaintenanceConflict(m *Member, to MaintenanceState) error {
	text := "Cluster member is already in requested state"
	switch {
	case m.Maintenance == to:
	case m.Maintenance == MaintenanceEvacuated:
		text = "Cluster member is already evacuated"
	case m.Maintenance == "":
		text = "Cluster member is already restored"
	case m.Maintenance == MaintenanceEvacuating:
		text = "Cluster member is being evacuated"
	case m.Maintenance == MaintenanceRestoring:
		text = "Cluster member is being restored"
	}
	return api.Errorf(api.Conflict, "%s", text).WithHint("see its status: incus cluster list %s", m.Name)
}
