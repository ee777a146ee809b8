package state

import (
	"incusd/api"
)

// Kinds of PendingOperation.
const (
	// OperationRebuild replaces the root volume; see InstanceRebuild.
	OperationRebuild = "rebuild"
	// OperationMove changes the owner, pool or project; see Move. Final says that the owner is the target.
	OperationMove = "move"
	// OperationPromote creates the volumes from a replica; see Replication.Activating.
	OperationPromote = "promote"
	// OperationImageUpdate has a new root volume on probation, and keeps the former one; see InstanceImageUpdate.
	OperationImageUpdate = "update"
)

// A PendingOperation is a multi-step operation on a complete instance. It is recorded before its first step, so that
// the owner can finish or undo it after a crash. The zero value means that there is none.
type PendingOperation struct {
	Kind string `json:"kind"`
	// Volume is the ID of a root volume that the instance does not use. The owner deletes it to end the operation.
	Volume string `json:"volume,omitempty"`
	// Final says that Volume can no longer become the root volume, so that deleting it is safe.
	Final bool `json:"final,omitempty"`
	// Rollback is set for OperationImageUpdate. Command version 4 introduced it.
	Rollback *FormerRoot `json:"rollback,omitempty"`
}

// Operation returns the instance's pending operation, in whichever form it is stored.
func (i *Instance) Operation() PendingOperation {
	if i.SpareRoot != "" {
		return PendingOperation{Kind: OperationRebuild, Volume: i.SpareRoot}
	}
	return i.Pending
}

// setPending stores an operation in the form that all members can read. Command version 2 has only rebuilds.
func (tx *readTx) setPending(i *Instance, op PendingOperation) {
	if tx.has(featureInstanceRecords) {
		i.Pending, i.SpareRoot = op, ""
	} else {
		i.SpareRoot = op.Volume
	}
}

// ErrInstanceBusy refuses a request during another operation on the instance.
func ErrInstanceBusy(operation string) error {
	return errInstanceBusy(operation).WithHint("see incus operation list; try again when it has ended")
}

func errInstanceBusy(operation string) *api.Error {
	return api.Errorf(api.Conflict, "Instance is busy running a %q operation", operation).WithDetail(api.InstanceBusy)
}
