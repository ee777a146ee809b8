package state

import (
	"fmt"
	"maps"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

const KindInstanceImageUpdate = "instance.image-update"

var instanceImageUpdateCommands = []command{
	declare(KindInstanceImageUpdate, applyInstanceImageUpdate,
		requireProject(func(tx *readTx, b *InstanceImageUpdate) string { return tx.projectOfInstance(b.ID) })),
}

// An UpdateStep is one step of the update of an instance to a new image.
type UpdateStep string

// Steps of InstanceImageUpdate.
const (
	// UpdateBegin records the new root volume as that of a rebuild, which the owner deletes unless UpdateSwitch follows.
	UpdateBegin UpdateStep = "begin"
	// UpdateSwitch makes it the root volume, and begins OperationImageUpdate. The owner must have stopped the container.
	UpdateSwitch UpdateStep = "switch"
	// UpdateCommit gives up the former root volume.
	UpdateCommit UpdateStep = "commit"
	// UpdateRollBack returns to the former root volume. The owner must have stopped the container.
	UpdateRollBack UpdateStep = "roll-back"
)

// UpdateFailureKey says why the last update was rolled back. It raises a warning.
const UpdateFailureKey = "volatile.last_state.update_failure"

// InstanceImageUpdate is the body of "instance.image-update": one step of giving an application container a new root volume on
// probation. No step changes the desired power state. The last two leave a final rebuild, which deletes the unused volume.
type InstanceImageUpdate struct {
	ID         string     `json:"id"`
	Generation uint64     `json:"generation,omitempty"`
	Step       UpdateStep `json:"step"`
	// Root is the ID of the new root volume, in every step.
	Root string `json:"root"`
	// Image and Config are as in InstanceRebuild, and Snapshot is as in FormerRoot. They belong to UpdateSwitch.
	Image    string            `json:"image,omitempty"`
	Config   map[string]string `json:"config,omitempty"`
	Snapshot string            `json:"snapshot,omitempty"`
	// Failure is the reason for UpdateRollBack.
	Failure string `json:"failure,omitempty"`
}

// A FormerRoot has what an instance needs, besides its former root volume, to undo an update. It is immutable.
type FormerRoot struct {
	Image string `json:"image,omitempty"`
	// Config has the former values of the keys that the update has changed; an empty value unsets a key.
	Config map[string]string `json:"config,omitempty"`
	// Snapshot is the name of the snapshot that was taken before the switch.
	Snapshot string `json:"snapshot,omitempty"`
}

func applyInstanceImageUpdate(tx *transaction, b *InstanceImageUpdate) (any, error) {
	old, err := tx.ownedInstance(b.ID, b.Generation)
	if err != nil {
		return nil, err
	}
	if b.Step == UpdateBegin || b.Step == UpdateSwitch {
		if err := permitRebuild(tx.Txn, old); err != nil {
			return nil, err
		}
	}
	i, pending := old.Clone(), old.Operation()
	prepared := PendingOperation{Kind: OperationRebuild, Volume: b.Root}
	onProbation := pending.Kind == OperationImageUpdate && i.Root() == b.Root
	switch {
	case b.Step == UpdateBegin && pending.Kind != "":
		return nil, ErrInstanceBusy(pending.Kind)
	case b.Step == UpdateBegin:
		if err := checkKey("root file system ID", b.Root); err != nil {
			return nil, err
		}
		i.Pending = prepared
	case b.Step == UpdateSwitch && pending == prepared:
		i.RootID, i.Image = b.Root, b.Image
		maps.DeleteFunc(i.Config, func(key, _ string) bool { return strings.HasPrefix(key, "image.") })
		i.setConfig(b.Config)
		rollback := &FormerRoot{Image: old.Image, Config: collect.Changes(i.Config, old.Config), Snapshot: b.Snapshot}
		i.Pending = PendingOperation{Kind: OperationImageUpdate, Volume: old.Root(), Rollback: rollback}
		tx.emitInstance(i, "updated", nil)
	case b.Step == UpdateCommit && onProbation:
		delete(i.Config, UpdateFailureKey)
		i.Pending = PendingOperation{Kind: OperationRebuild, Volume: pending.Volume, Final: true}
	case b.Step == UpdateRollBack && onProbation:
		i = old.rolledBack(b.Failure)
		tx.emitInstance(i, "updated", nil)
	default:
		return nil, api.Errorf(api.Conflict, "The update has ended meanwhile").WithHint("see incus info %s", i.Name)
	}
	instanceTable.put(tx, i)
	return nil, nil
}

// rolledBack returns the instance as it was before an update that is on probation; the instance itself if there is none.
func (i *Instance) rolledBack(failure string) *Instance {
	pending := i.Operation()
	if pending.Kind != OperationImageUpdate {
		return i
	}
	former := i.Clone()
	former.RootID, former.Image = pending.Volume, pending.Rollback.Image
	former.Pending = PendingOperation{Kind: OperationRebuild, Volume: i.Root(), Final: true}
	former.setConfig(pending.Rollback.Config)
	former.setConfig(map[string]string{UpdateFailureKey: TruncateReason(failure)})
	return former
}

// Types of warnings that the leader derives from the keys of an application container.
const (
	WarnUpdate  = "Instance update rolled back"
	WarnCrashed = "Instance exited with an error"
)

// hasApplicationProblem selects the instances of ApplicationProblems.
func (i *Instance) hasApplicationProblem() bool {
	return i.Phase == InstanceCreated && (i.hasCrashed() || i.Config[UpdateFailureKey] != "")
}

// ApplicationProblems returns the problems of the types WarnUpdate and WarnCrashed.
func (v *View) ApplicationProblems() (problems []Problem) {
	for _, i := range instanceTable.list(v.txn, "problem", "problem") {
		add := func(kind, message string) {
			problems = append(problems, Problem{
				Type: kind, Member: i.MemberID, Project: i.Project, Entity: i.ID, Severity: api.WarningModerate, Message: message,
			})
		}
		if failure := i.Config[UpdateFailureKey]; failure != "" {
			add(WarnUpdate, fmt.Sprintf("The update of %s was rolled back: %s", i.Name, failure))
		}
		if i.hasCrashed() {
			how := "has crashed (" + i.Outage() + ")"
			if exit := i.LastExit(); exit != nil {
				how = fmt.Sprint("has exited with code ", exit.Code)
			}
			add(WarnCrashed, fmt.Sprintf("%s %s, and stays stopped; see incus console %[1]s --show-log%[3]s", i.Name, how, api.ProjectFlag(i.Project)))
		}
	}
	return problems
}
