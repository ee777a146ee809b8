package api

import (
	"fmt"
	"strings"
	"time"
)

// This file describes rollouts, which reboot or upgrade the members one at a time. Incus does not have these calls.

// The actions of a rollout.
const (
	RolloutReboot  = "reboot"
	RolloutUpgrade = "upgrade"
)

// The statuses of a rollout. The last three are final.
const (
	RolloutRunning   = "running"
	RolloutPaused    = "paused"
	RolloutCanceling = "canceling"
	RolloutFinished  = "finished"
	RolloutCanceled  = "canceled"
	// RolloutRefused is the status of a scheduled reboot that could not start.
	RolloutRefused = "refused"
)

// The steps of a member. A reboot has the steps from the gate to RolloutStepReboot, and an upgrade has the gate, RolloutStepFetch
// and RolloutStepInstall. Both end with RolloutStepRestore if the cluster has evacuated the member.
const (
	RolloutStepPending      = "pending"
	RolloutStepGate         = "gate"
	RolloutStepEvacuate     = "evacuate"
	RolloutStepReplicas     = "replicas"
	RolloutStepBeforeReboot = "before-reboot"
	RolloutStepReboot       = "reboot"
	RolloutStepFetch        = "fetch"
	RolloutStepInstall      = "install"
	RolloutStepRestore      = "restore"
	RolloutStepDone         = "done"
	RolloutStepSkipped      = "skipped"
)

// The actions of a RolloutStatePost.
const (
	RolloutPause  = "pause"
	RolloutResume = "resume"
	RolloutSkip   = "skip"
	RolloutCancel = "cancel"
	RolloutFinish = "finish"
)

// RolloutPost is the body of POST /1.0/cluster/rollout, which starts a rollout, and of POST /1.0/cluster/rollout/plan.
type RolloutPost struct {
	// Action is RolloutReboot or RolloutUpgrade.
	Action string `json:"action" yaml:"action"`
	// Members has the names of the members to reboot, and of cluster groups as @GROUP. Empty means all members.
	Members []string `json:"members,omitempty" yaml:"members,omitempty"`
	// IfNeeded omits the members without a pending reboot.
	IfNeeded bool `json:"if_needed,omitempty" yaml:"if_needed,omitempty"`
	// Packages has the IDs of the RolloutPackages of an upgrade. The member that answers must have received them.
	Packages []string `json:"packages,omitempty" yaml:"packages,omitempty"`
	// Hold keeps the store format after an upgrade, until RolloutFinish.
	Hold bool `json:"hold,omitempty" yaml:"hold,omitempty"`
	// AllowOutage accepts the Outages of the plan.
	AllowOutage bool `json:"allow_outage,omitempty" yaml:"allow_outage,omitempty"`
	// KillAfter, if set, kills a container that has not shut down after that many seconds.
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
	// Ignore has the codes of the doctor's findings that do not close the gate.
	Ignore []string `json:"ignore,omitempty" yaml:"ignore,omitempty"`
	// Settle is how long the conditions of a gate must hold, and Timeout how long a step may make no progress. Both are durations
	// such as "90s", or numbers of seconds. They default to 30 seconds and 30 minutes.
	Settle  string `json:"settle,omitempty" yaml:"settle,omitempty"`
	Timeout string `json:"timeout,omitempty" yaml:"timeout,omitempty"`
}

// RolloutStatePost is the body of POST /1.0/cluster/rollout/state.
type RolloutStatePost struct {
	Action string `json:"action" yaml:"action"`
	// Member is the name of the member for RolloutSkip.
	Member string `json:"member,omitempty" yaml:"member,omitempty"`
	// Ignore has further codes of findings, for RolloutResume.
	Ignore []string `json:"ignore,omitempty" yaml:"ignore,omitempty"`
}

// A RolloutPackage is the result of POST /1.0/cluster/rollout/packages, whose body is a Debian package of incusd.
type RolloutPackage struct {
	ID      string `json:"id" yaml:"id"`
	Version string `json:"version" yaml:"version"`
	// Architecture has Debian's name, such as amd64.
	Architecture string `json:"architecture" yaml:"architecture"`
	SHA256       string `json:"sha256" yaml:"sha256"`
	// Size and InstalledSize are in bytes.
	Size          int64 `json:"size" yaml:"size"`
	InstalledSize int64 `json:"installed_size" yaml:"installed_size"`
	// StoreFormat is the newest format of the store that the version can open.
	StoreFormat int `json:"store_format" yaml:"store_format"`
}

// A RolloutPlan says what a rollout would do.
type RolloutPlan struct {
	Action string `json:"action" yaml:"action"`
	// Version is that of an upgrade's packages.
	Version string `json:"version,omitempty" yaml:"version,omitempty"`
	// Members are in the order of their turns. The list is empty if there is nothing to do.
	Members []RolloutPlanMember `json:"members" yaml:"members"`
	// Broken has the instances that should be running and healthy, or protected, and are not. The gate does not wait for that.
	Broken []RolloutInstance `json:"broken,omitempty" yaml:"broken,omitempty"`
	// Notes name the members that are left out, and what the first gate or a turn would wait for.
	Notes []string `json:"notes,omitempty" yaml:"notes,omitempty"`
	// Outages prevent the start unless RolloutPost.AllowOutage is set. Problems prevent it in any case.
	Outages  []string `json:"outages,omitempty" yaml:"outages,omitempty"`
	Problems []Error  `json:"problems,omitempty" yaml:"problems,omitempty"`
}

// Refusal returns why the plan cannot start; nil if it can.
func (p *RolloutPlan) Refusal(allowOutage bool) error {
	if len(p.Problems) > 0 {
		var messages []string
		for _, problem := range p.Problems {
			messages = append(messages, problem.Message)
		}
		first := p.Problems[0]
		return Errorf(first.Reason, "The %s cannot start:%s", p.Action, bulleted(messages)).WithHint("%s", first.Hint)
	}
	if len(p.Outages) > 0 && !allowOutage {
		return Errorf(Conflict, "The %s would cause an outage:%s", p.Action, bulleted(p.Outages)).
			WithHint("accept that with --allow-outage; an instance with cluster.evacuate=stop needs no flag")
	}
	return nil
}

// bulleted returns the first lines of a list, each after a line break.
func bulleted(lines []string) string {
	const most, bullet = 10, "\n - "
	if len(lines) > most {
		lines = append(lines[:most:most], fmt.Sprintf("and %d more", len(lines)-most))
	}
	return bullet + strings.Join(lines, bullet)
}

// A RolloutPlanMember is the plan for one member.
type RolloutPlanMember struct {
	Name string `json:"name" yaml:"name"`
	// Role is leader, voter, witness, stand-by or spare.
	Role string `json:"role" yaml:"role"`
	// Build is the version that the member runs, and PendingReboot the reason why its host needs a reboot, if any.
	Build         string `json:"build,omitempty" yaml:"build,omitempty"`
	PendingReboot string `json:"pending_reboot,omitempty" yaml:"pending_reboot,omitempty"`
	// KeepsQuorum says that the other online voters are a majority.
	KeepsQuorum bool `json:"keeps_quorum" yaml:"keeps_quorum"`
	// Moves has the instances that move away and back, Stops the running ones that stop, and Unprotected those that cannot fail
	// over while the member is down.
	Moves       []RolloutInstance `json:"moves,omitempty" yaml:"moves,omitempty"`
	Stops       []RolloutInstance `json:"stops,omitempty" yaml:"stops,omitempty"`
	Unprotected []RolloutInstance `json:"unprotected,omitempty" yaml:"unprotected,omitempty"`
	// Hooks has the names of the administrator's hooks that the turn runs. IgnoredFiles names each file in their directory that
	// cannot run, with the reason. Both are empty for a member that cannot tell.
	Hooks        []string `json:"hooks,omitempty" yaml:"hooks,omitempty"`
	IgnoredFiles []string `json:"ignored_files,omitempty" yaml:"ignored_files,omitempty"`
}

// A RolloutInstance is an instance in a RolloutPlan or a MemberLoss.
type RolloutInstance struct {
	Project string `json:"project" yaml:"project"`
	Name    string `json:"name" yaml:"name"`
	// Target is the member that the instance moves to.
	Target string `json:"target,omitempty" yaml:"target,omitempty"`
	Reason string `json:"reason,omitempty" yaml:"reason,omitempty"`
}

// String returns the name of the instance, after its project unless that is the default one.
func (i RolloutInstance) String() string {
	if i.Project == DefaultProject {
		return i.Name
	}
	return i.Project + "/" + i.Name
}

// A Rollout is GET /1.0/cluster/rollout: the rollout in progress, or the last one.
type Rollout struct {
	ID     string `json:"id" yaml:"id"`
	Action string `json:"action" yaml:"action"`
	Status string `json:"status" yaml:"status"`
	// Version is that of an upgrade's packages.
	Version   string `json:"version,omitempty" yaml:"version,omitempty"`
	Scheduled bool   `json:"scheduled,omitempty" yaml:"scheduled,omitempty"`
	// Held says that the store keeps its format, so that the members can be downgraded.
	Held bool `json:"held" yaml:"held"`
	// Backup is the path of the backup that was taken before an upgrade, after the name of its member and a colon.
	Backup string `json:"backup,omitempty" yaml:"backup,omitempty"`
	// These are the options of the RolloutPost.
	AllowOutage bool     `json:"allow_outage,omitempty" yaml:"allow_outage,omitempty"`
	Ignore      []string `json:"ignore,omitempty" yaml:"ignore,omitempty"`
	Settle      string   `json:"settle" yaml:"settle"`
	Timeout     string   `json:"timeout" yaml:"timeout"`

	StartedAt time.Time `json:"started_at" yaml:"started_at"`
	EndedAt   time.Time `json:"ended_at,omitzero" yaml:"ended_at,omitempty"`
	// Member is the member whose turn it is, and Step its step. The last gate has no member. Both are empty after the end.
	Member string `json:"member,omitempty" yaml:"member,omitempty"`
	Step   string `json:"step,omitempty" yaml:"step,omitempty"`
	// Waiting says what the step is doing or waiting for.
	Waiting string `json:"waiting,omitempty" yaml:"waiting,omitempty"`
	// Reason is why the rollout is paused or was refused. Hint has the next command, also for a held store format.
	Reason  string          `json:"reason,omitempty" yaml:"reason,omitempty"`
	Hint    string          `json:"hint,omitempty" yaml:"hint,omitempty"`
	Members []RolloutMember `json:"members" yaml:"members"`
}

// A RolloutMember is the progress of one member.
type RolloutMember struct {
	Name      string    `json:"name" yaml:"name"`
	Step      string    `json:"step" yaml:"step"`
	StartedAt time.Time `json:"started_at,omitzero" yaml:"started_at,omitempty"`
	EndedAt   time.Time `json:"ended_at,omitzero" yaml:"ended_at,omitempty"`
	// Note says why the member was skipped, and whether it has stayed evacuated.
	Note  string        `json:"note,omitempty" yaml:"note,omitempty"`
	Hooks []RolloutHook `json:"hooks,omitempty" yaml:"hooks,omitempty"`
}

// A RolloutHook is the result of the last run of a hook.
type RolloutHook struct {
	Name string `json:"name" yaml:"name"`
	// ExitStatus is nil if the hook was not seen to exit, as when the reboot has ended it.
	ExitStatus *int `json:"exit_status" yaml:"exit_status"`
	// Output is the end of what the hook has printed.
	Output string `json:"output,omitempty" yaml:"output,omitempty"`
}

// A MemberLoss predicts the effect of a member's sudden failure.
type MemberLoss struct {
	Member      string `json:"member" yaml:"member"`
	KeepsQuorum bool   `json:"keeps_quorum" yaml:"keeps_quorum"`
	// FailOver has the running instances that another member would take over, with a reason if they would lose a part of their
	// network there. StayDown has the others.
	FailOver []RolloutInstance `json:"fail_over,omitempty" yaml:"fail_over,omitempty"`
	StayDown []RolloutInstance `json:"stay_down,omitempty" yaml:"stay_down,omitempty"`
	// NoRoom has the running instances that no other member could take. RoomUnknown is why that was not determined.
	NoRoom      []RolloutInstance `json:"no_room,omitempty" yaml:"no_room,omitempty"`
	RoomUnknown string            `json:"room_unknown,omitempty" yaml:"room_unknown,omitempty"`
}
