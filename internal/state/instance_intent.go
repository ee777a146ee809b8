package state

import (
	"cmp"
	"fmt"

	"incusd/api"
)

// The owner of an instance decides whether it should run; see the intent in package instances. The row has the result:
//
//	Running  Failure
//	true     ""       it runs, or is about to
//	true     set      its starts have failed; the next daemon or owner tries again
//	false    set      it has crashed or is held, and waits for a user's start or stop
//	false    ""       it is stopped

// HasFailedToStart reports whether an instance should run, and its owner has given up or is backing off.
func (i *Instance) HasFailedToStart() bool { return i.Running && i.Failure != "" }

// IsWanted reports whether an instance runs, or is down although neither a user nor its guest has stopped it.
func (i *Instance) IsWanted() bool { return i.Running || i.Outage() != "" }

// Outage says why a wanted instance does not run, as far as its row tells; otherwise it is empty.
func (i *Instance) Outage() string {
	switch {
	case i.Phase != InstanceCreated:
		return ""
	case i.hasCrashed() && i.LastExit() != nil:
		return fmt.Sprintf("it has exited with code %d", i.LastExit().Code)
	case i.hasCrashed():
		return cmp.Or(i.Failure, "it has crashed")
	case i.HasFailedToStart():
		return "its start failed: " + i.Failure
	}
	return i.Failure
}

// OutageOf returns MemberOutage, or else Instance.Outage.
func (v *View) OutageOf(i *Instance) string { return cmp.Or(v.MemberOutage(i), i.Outage()) }

// MemberOutage says why an instance's member has stopped it although nobody has asked for that; otherwise it is empty.
func (v *View) MemberOutage(i *Instance) string {
	m, ok := v.Member(i.MemberID)
	switch {
	case !ok || !i.Running:
	case m.RunsInstances() && m.ShutDown:
		return "its member " + m.Name + " has shut down"
	case m.RunsInstances():
	case m.AutoEvacuation == EvacuatedByHealing:
		return "healing has evacuated its member " + m.Name
	case m.AutoEvacuation == EvacuatedAtShutdown:
		return "its member " + m.Name + " has evacuated itself at a shutdown"
	}
	return ""
}

// hasCrashed reports whether a container is stopped because its init was killed, or its program has failed.
func (i *Instance) hasCrashed() bool { return i.Config[CrashedKey] != "" && !i.Running }

// FailureProblem returns the problem of the type WarnInstance. ok is false for a crash, which has a type of its own.
func (i *Instance) FailureProblem() (p Problem, ok bool) {
	return Problem{
		Type: WarnInstance, Member: i.MemberID, Project: i.Project, Entity: i.ID, Severity: api.WarningHigh,
		Message: fmt.Sprintf("%s: %s", i.Name, i.Failure),
	}, !i.hasCrashed()
}

// startsWithItsHost reports whether an instance has boot.autostart=true.
func (tx *readTx) startsWithItsHost(i *Instance) bool {
	autostart, _ := api.ParseBool(expanded(tx.Txn, i).Config["boot.autostart"])
	return autostart && !i.AutostartSuspended
}
