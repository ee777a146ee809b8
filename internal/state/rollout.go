package state

import (
	"slices"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// RebootSchedule is the key of the server that starts reboots of the members that need one.
const RebootSchedule = "cluster.reboot_schedule"

// MaxHookOutput bounds the output of a hook that a rollout keeps, in bytes.
const MaxHookOutput = 2048

// A RolloutStatus is api.RolloutRunning, or another of the statuses beside it.
type RolloutStatus string

// A RolloutStep is one of api's RolloutStep constants.
type RolloutStep string

// A Rollout reboots or upgrades members, one at a time. There is one row, which the next rollout replaces.
type Rollout struct {
	RolloutOrder
	Status    RolloutStatus `json:"status"`
	StartedAt time.Time     `json:"started_at"`
	EndedAt   time.Time     `json:"ended_at,omitzero"`
	// Held prevents "cluster.upgrade". It is set when an upgrade starts, and passes to later rollouts until it is released.
	Held bool `json:"held,omitempty"`
	// Probation has the members whose installation has begun, by ID, each with the time of that or of its last return during the
	// probation. It also passes to later rollouts. See isOnProbation.
	Probation map[string]time.Time `json:"probation,omitempty"`

	Turns []RolloutTurn `json:"turns,omitempty"`
	// Current is the index of the turn in progress. It is len(Turns) during the last gate.
	Current int         `json:"current"`
	Step    RolloutStep `json:"step,omitempty"`
	// Attempt numbers the steps and their repetitions after a failure. It invalidates older reports, and a member runs at most one
	// hook for each number.
	Attempt uint64 `json:"attempt"`
	// Ending says that the turn is skipped or canceled, so that its member begins nothing but its restoration. Abrupt says that
	// the turn does not wait for a member that is offline either, nor for the effect of a hook that has ended.
	Ending bool `json:"ending,omitempty"`
	Abrupt bool `json:"abrupt,omitempty"`
	// Skipped has the IDs of the members that the gate ignores. They need not have a turn.
	Skipped []string `json:"skipped,omitempty"`
	// Displaced has the IDs of the members that healing or a shutdown has evacuated outside their turn.
	Displaced []string `json:"displaced,omitempty"`

	// Waiting says what the step waits for. Progress counts the reports that postpone its timeout.
	Waiting  string `json:"waiting,omitempty"`
	Progress uint64 `json:"progress,omitempty"`
	// Failure is why the rollout has paused by itself or was refused, and Hint what the administrator should do.
	Failure string `json:"failure,omitempty"`
	Hint    string `json:"hint,omitempty"`
	// Exited has the IDs of the instances whose exit is the failure. A resumption accepts that they stay stopped.
	Exited []string `json:"exited,omitempty"`

	// Expected has the containers that were running at the start, by instance ID.
	Expected map[string]Expectation `json:"expected,omitempty"`
}

// A RolloutOrder has the options of a rollout; see api.RolloutPost.
type RolloutOrder struct {
	// ID is a UUID.
	ID          string        `json:"id"`
	Action      string        `json:"action"`
	Scheduled   bool          `json:"scheduled,omitempty"`
	Hold        bool          `json:"hold,omitempty"`
	AllowOutage bool          `json:"allow_outage,omitempty"`
	Ignore      []string      `json:"ignore,omitempty"`
	Settle      time.Duration `json:"settle"`
	Timeout     time.Duration `json:"timeout"`
	KillAfter   *int          `json:"kill_after,omitempty"`
	// Packages have one version, and different architectures.
	Packages []api.RolloutPackage `json:"packages,omitempty"`
	// Source is the ID of the member that has received the packages. Backup is a path on its host.
	Source string `json:"source,omitempty"`
	Backup string `json:"backup,omitempty"`
}

// Version returns the version of an upgrade; "" for a reboot.
func (o RolloutOrder) Version() string {
	if len(o.Packages) == 0 {
		return ""
	}
	return o.Packages[0].Version
}

// A RolloutTurn is the part of one member.
type RolloutTurn struct {
	Member string `json:"member"`
	// Outcome is api.RolloutStepDone or api.RolloutStepSkipped; empty until the turn has ended.
	Outcome   string    `json:"outcome,omitempty"`
	StartedAt time.Time `json:"started_at,omitzero"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	// Evacuated says that the cluster, and not a user, has evacuated the member, so that the rollout restores it.
	Evacuated bool `json:"evacuated,omitempty"`
	// HostErrors has the codes of the errors that the checks of its host reported at the start of the rollout.
	HostErrors []string `json:"host_errors,omitempty"`
	// BootID is that of the member's host before its reboot.
	BootID string `json:"boot_id,omitempty"`
	// Note says why the turn ends without a reboot or an installation.
	Note  string            `json:"note,omitempty"`
	Hooks []api.RolloutHook `json:"hooks,omitempty"`
	// Killed names the containers that the turn has killed.
	Killed string `json:"killed,omitempty"`
}

// An Expectation is the state in which the gate requires a container to be again.
type Expectation struct {
	// Settings is View.SettingsHash at the start. Healthy and Protected no longer apply when that changes.
	Settings  string `json:"settings"`
	Healthy   bool   `json:"healthy,omitempty"`
	Protected bool   `json:"protected,omitempty"`
	// Waived says that a user has stopped or paused the container, or accepted its exit, and that it has not run since. Command
	// version 6 introduced it. Before that, the expectation is deleted instead.
	Waived bool `json:"waived,omitempty"`
}

// rolloutKey is the key of the only row.
const rolloutKey = "rollout"

var rolloutTable = &table[Rollout]{
	name:    "rollout",
	topic:   topicOther, // store adds topicMembers, except for reports of progress
	indexes: []index[Rollout]{{name: primary, key: func(*Rollout) string { return rolloutKey }}},
	member:  retain[Rollout](), // the leader skips a member that is gone
}

func rolloutOf(txn *memdb.Txn) (*Rollout, bool) { return rolloutTable.get(txn, primary, rolloutKey) }

// Rollout returns the rollout in progress, or the last one.
func (v *View) Rollout() (*Rollout, bool) { return rolloutOf(v.txn) }

// IsActive reports whether the rollout has not ended.
func (r *Rollout) IsActive() bool { return r.Step != "" }

// Turn returns the turn in progress; the zero turn during the last gate, and after the end.
func (r *Rollout) Turn() RolloutTurn {
	if !r.IsActive() || r.Current == len(r.Turns) {
		return RolloutTurn{}
	}
	return r.Turns[r.Current]
}

// NextCommand returns what an administrator should do about a pause that was requested, or about a held format; "" if nothing.
func (r *Rollout) NextCommand() string {
	switch {
	case r.Status == api.RolloutPaused:
		return "incus cluster rollout resume"
	case r.Held && r.Status == api.RolloutCanceled:
		return "bring all members to one version with incus cluster upgrade, and end the hold with incus cluster rollout finish"
	case r.Held && !r.IsActive():
		return "to keep the new version: incus cluster rollout finish; to go back: incus cluster upgrade with the former package"
	}
	return ""
}

// clone returns a mutable copy, except for the maps and for the elements of other lists than Turns.
func (r *Rollout) clone() *Rollout {
	c := *r
	c.Turns = slices.Clone(r.Turns)
	return &c
}

func (tx *transaction) storeRollout(r *Rollout) {
	rolloutTable.put(tx, r)
	tx.topics |= topicMembers
}

// emitRollout adds a lifecycle event. Its context suffices for a notification.
func (tx *transaction) emitRollout(r *Rollout, what string) {
	context := map[string]any{"id": r.ID, "action": r.Action}
	if name := tx.view().MemberName(r.Turn().Member); name != "" {
		context["member"] = name
	}
	if r.Failure != "" {
		context["reason"], context["hint"] = r.Failure, r.Hint
	}
	tx.add(Event{Action: "cluster-rollout-" + what, Source: "/1.0/cluster/rollout", Context: context})
}

const (
	KindRolloutStart   = "rollout.start"
	KindRolloutControl = "rollout.control"
	KindRolloutReport  = "rollout.report"
)

var rolloutCommands = []command{
	declare(KindRolloutStart, applyRolloutStart, requireAdmin),
	declare(KindRolloutControl, applyRolloutControl, requireAdmin),
	declare(KindRolloutReport, applyRolloutReport, requireAdmin),
}

// RolloutStart is the body of "rollout.start". It is rejected with Conflict while another rollout is active.
type RolloutStart struct {
	RolloutOrder
	// Members has the IDs in the order of their turns.
	Members []string `json:"members,omitempty"`
	// Down has the IDs of the instances that should run and do not, and Healthy those that pass a health check.
	Down    []string `json:"down,omitempty"`
	Healthy []string `json:"healthy,omitempty"`
	// HostErrors has RolloutTurn.HostErrors, by member ID.
	HostErrors map[string][]string `json:"host_errors,omitempty"`
	// Refusal, if set, records why a scheduled reboot could not start, and Hint what the administrator should do.
	Refusal string `json:"refusal,omitempty"`
	Hint    string `json:"hint,omitempty"`
}

func (b *RolloutStart) requires() Feature { return requiredIf(b.KillAfter != nil, FeatureKills) }

func applyRolloutStart(tx *transaction, b *RolloutStart) (any, error) {
	if err := checkKey("rollout ID", b.ID); err != nil {
		return nil, err
	}
	if b.Action != api.RolloutReboot && b.Action != api.RolloutUpgrade {
		return nil, badRequest("%q is not the action of a rollout", b.Action)
	}
	if err := tx.view().CheckRolloutStart(b.Packages); err != nil {
		return nil, err
	}
	r := &Rollout{RolloutOrder: b.RolloutOrder, Status: api.RolloutRunning, StartedAt: tx.now}
	r.Held = b.Action == api.RolloutUpgrade || tx.view().HoldsFormat()
	for _, m := range membersIn(tx.Txn, MemberActive) {
		if last, ok := rolloutOf(tx.Txn); ok && last.isOnProbation(m, tx.now) {
			r.beginProbation(m.ID, tx.now)
		}
	}
	if b.Refusal != "" {
		r.Failure, r.Hint = TruncateReason(b.Refusal), TruncateReason(b.Hint)
		tx.endRollout(r, api.RolloutRefused)
		tx.storeRollout(r)
		return nil, nil
	}
	for n, id := range b.Members {
		if _, ok := activeMember(tx.Txn, id); !ok {
			return nil, refuse(api.MemberNotFound)
		}
		if slices.Contains(b.Members[:n], id) {
			return nil, badRequest("a rollout has one turn for each member")
		}
		r.Turns = append(r.Turns, RolloutTurn{Member: id, HostErrors: b.HostErrors[id]})
	}
	r.Expected = tx.expectations(b.Down, b.Healthy)
	tx.beginTurn(r, 0)
	tx.emitRollout(r, "started")
	tx.storeRollout(r)
	return nil, nil
}

// CheckRolloutStart returns why a rollout with these packages, if any, cannot start.
func (v *View) CheckRolloutStart(packages []api.RolloutPackage) error {
	if r, ok := v.Rollout(); ok && r.IsActive() {
		return api.Errorf(api.Conflict, "Another rollout is %s", r.Status).
			WithHint("see incus cluster rollout show; wait for its end, or end it with incus cluster rollout cancel")
	}
	for _, p := range packages {
		if format := v.CommandVersion(); p.StoreFormat < format {
			return api.Errorf(api.BadRequest, "Version %s opens the store up to format %d, and the cluster has format %d",
				p.Version, p.StoreFormat, format).WithHint("a downgrade now needs a restore; see docs/how-to/upgrade.md")
		}
	}
	return nil
}
