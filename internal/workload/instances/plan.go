package instances

import (
	"slices"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/health"
)

// ownership says whose an instance is, from the view of this member.
type ownership int

const (
	noRow      ownership = iota // the cluster has no such instance
	ownedHere                   // by this member
	ownedThere                  // by another member
	ownerless                   // by a member that a restore has dropped
)

// desired is what the replicated state says about an instance.
type desired struct {
	owner ownership
	phase state.InstancePhase
	// pending is the kind of the pending operation, if any.
	pending string
	// switched says that the pending move has made this member the owner.
	switched bool
	running  bool
	// startReported says that the last recorded power event is a completed start.
	startReported bool
	evacuated     bool
	// autorestart is boot.autorestart, and restartsUnhealthy is healthcheck.action=restart.
	autorestart, restartsUnhealthy bool
	// offline says that the row may be stale, or that the store accepts no proposals. The result of mayStartOffline is in
	// startsOffline.
	offline, startsOffline bool
	// unconfirmed says that another member may be running the container.
	unconfirmed bool
	// lacksData says that the root volume or an attached volume is marked as missing, or that a restore has yet to swap it.
	lacksData bool
	// failed says that the row has the failure of an autostart.
	failed bool
	// unsaved says that the fields above include a local record.
	unsaved bool
}

// keepsTrying reports whether a failed start is repeated without end.
func (d desired) keepsTrying() bool { return d.autorestart || d.restartsUnhealthy }

// observed is what this member knows about a container.
type observed struct {
	status api.StatusCode
	intent intent
	// watched says that this daemon has seen the container running and has not stopped it.
	watched bool
	// exit is that of the watched container, until it is recorded; otherwise the zero value.
	exit event
	// startReported says that this daemon has reported the start of the watched container.
	startReported bool
	// plugged says that host-side NICs may exist.
	plugged bool
	// mayBeFrozen says that an interrupted copy may have left the container frozen.
	mayBeFrozen bool
	// hasRun says that the container has been started on this host. It is observed only in the phase InstanceCreating.
	hasRun bool
	// configStale says that the running container lacks part of its configuration.
	configStale bool
	// restartDue says that nothing delays an automatic restart any more.
	restartDue bool
}

func (o observed) hasExited() bool { return o.exit.kind != "" }

// A step is one action that brings the observed state closer to the desired state.
type step string

const (
	stepNone step = ""

	// These steps only bring this member's own bookkeeping up to date, and need no quorum.
	stepWatch     step = "watch"      // wait for the container's exit in the background
	stepAwaitExit step = "await exit" // wait until the runtime has cleaned up
	stepThaw      step = "thaw"       // undo the freeze of an interrupted copy
	stepUnplug    step = "unplug"     // remove the host-side NICs of a stopped container

	stepKillStale     step = "kill stale"     // kill a container that another member owns, and keep its data
	stepComplete      step = "complete"       // mark an instance as created whose row is older than its container
	stepDelete        step = "delete"         // finish a deletion, or undo a creation
	stepFinishRebuild step = "finish rebuild" // delete the unused root volume
	stepSettleUpdate  step = "settle update"  // commit or roll back an image update that its request has left on probation
	stepArrive        step = "arrive"         // start the container of a move, and finish or roll back that move
	stepActivate      step = "activate"       // create the volumes of a promoted instance from its replica
	stepEvacuate      step = "evacuate"       // stop the container, and keep the desired state
	stepReportStart   step = "report start"   // complete an interrupted start
	stepConfigure     step = "configure"      // apply the configuration to the running container
	stepStart         step = "start"          // autostart
	stepRestart       step = "restart"        // after a reboot from inside
	stepRecordExit    step = "record exit"    // the container has exited, and is not started again
	stepStayStopped   step = "stay stopped"   // because automatic restarts were switched off
	stepWriteBack     step = "write back"     // bring the local record into the store
	stepAwaitStore    step = "await store"    // the next step needs a quorum, or another member's confirmation
	stepReportNoData  step = "report no data" // record missing data as the failure of autostart
	stepAwaitData     step = "await data"     // a start is due when the instance and its volumes have data

	stepDelayRestart     step = "delay restart"     // record an exit, keep the desired state, and schedule a restart
	stepRestartDelayed   step = "restart delayed"   // start the container whose scheduled restart is due
	stepRestartUnhealthy step = "restart unhealthy" // stop and start the container, by healthcheck.action=restart
)

// starts reports whether a step starts a container.
func (s step) starts() bool {
	return slices.Contains([]step{stepStart, stepRestart, stepRestartDelayed, stepRestartUnhealthy}, s)
}

// needsStore reports whether a step may only be planned after an attempt at a linearizable read.
func (s step) needsStore() bool {
	return !slices.Contains([]step{stepNone, stepAwaitData, stepWatch, stepAwaitExit, stepThaw, stepUnplug}, s)
}

// plan returns the next step for an instance that no request is working on. It deletes data only for a phase or a pending
// operation that says so, and leaves alone an instance with one that it does not know, or without a row.
func plan(d desired, o observed) step {
	next := planRow(d, o)
	switch {
	case next != stepNone && !next.needsStore(), d.owner == noRow:
		return next
	case d.unconfirmed && next.starts():
		return stepAwaitStore
	case d.offline:
		return restrictOffline(d, next)
	case d.unsaved && next != stepKillStale:
		return stepWriteBack
	}
	return next
}

// restrictOffline admits only changes of the power state. A stale row is no reason to kill a container or delete data.
func restrictOffline(d desired, next step) step {
	switch {
	case next == stepNone && !d.unsaved,
		next == stepReportStart, next == stepRecordExit, next == stepStayStopped, next == stepDelayRestart,
		next.starts() && d.startsOffline:
		return next
	}
	return stepAwaitStore
}

// planRow returns the next step for a row that is current.
func planRow(d desired, o observed) step {
	switch {
	case d.owner == ownedThere && (isActive(o.status) || o.watched):
		return stepKillStale
	case d.owner == ownedThere && o.plugged:
		return stepUnplug
	case d.owner == noRow, d.owner == ownedThere, d.owner == ownerless && !o.watched:
		return stepNone
	case d.owner == ownerless && d.phase != state.InstanceCreated: // the phase is that of a backup
		return stepNone
	case d.phase == state.InstanceCreating && o.hasRun:
		return stepComplete
	case d.phase == state.InstanceCreating, d.phase == state.InstanceDeleting:
		return stepDelete
	case d.phase != state.InstanceCreated:
		return stepNone
	case d.pending == state.OperationPromote:
		return stepActivate
	case d.pending == state.OperationMove:
		return planMove(d, o)
	case d.pending == state.OperationImageUpdate:
		return planUpdate(d, o)
	case d.pending != "" && d.pending != state.OperationRebuild:
		return stepNone
	}
	next := planContainer(d, o)
	if (next == stepNone || next == stepAwaitData) && d.pending == state.OperationRebuild { // last, so that a busy volume holds up nothing else
		return stepFinishRebuild
	}
	return next
}

// planMove leaves the power state alone on the source, because the switch may still commit until package moves has aborted.
func planMove(d desired, o observed) step {
	switch next := planContainer(d, o); {
	case !next.needsStore() && next != stepNone:
		return next
	case d.switched:
		return stepArrive
	}
	return stepNone
}

// planUpdate neither restarts a version that is on probation nor records its exit, because the former version is to run in its place.
func planUpdate(d desired, o observed) step {
	if next := planContainer(d, o); !next.needsStore() && next != stepNone && next != stepAwaitData {
		return next
	}
	return stepSettleUpdate
}

// planContainer returns the next step for the container of a complete instance.
func planContainer(d desired, o observed) step {
	switch {
	case o.mayBeFrozen:
		return stepThaw
	case isActive(o.status):
		return planActive(d, o)
	case o.watched && !o.hasExited(): // the watcher is about to report the exit
		return stepNone
	case o.status == api.Stopping:
		return stepAwaitExit
	case o.plugged:
		return stepUnplug
	}
	return planStopped(d, o)
}

// planActive never stops a container because the desired state is stopped. Requests clear that state only after the exit,
// so the row is then older than the container, as after a recovery, and is corrected.
func planActive(d desired, o observed) step {
	restarts := o.restartDue && d.restartsUnhealthy
	switch {
	case !o.watched || o.hasExited():
		return stepWatch
	case d.evacuated && o.intent.state == intentOutlasted:
		return stepNone
	case d.evacuated:
		return stepEvacuate
	case !d.running, !d.startReported && !o.startReported:
		return stepReportStart
	case restarts && d.offline: // stepConfigure needs the store, and must not hold up the restart
		return stepRestartUnhealthy
	case o.configStale:
		return stepConfigure
	case restarts:
		return stepRestartUnhealthy
	}
	return stepNone
}

func planStopped(d desired, o observed) step {
	switch {
	case !d.running:
		return stepNone
	case o.hasExited():
		return planExit(d, o.intent.next(o.exit))
	case d.evacuated:
		return stepNone
	case d.lacksData && !d.failed:
		return stepReportNoData
	case d.lacksData:
		return stepAwaitData
	case o.intent.state == intentDue:
		return stepStart
	case o.intent.state == intentBackoff && !d.keepsTrying():
		return stepStayStopped
	case o.intent.state == intentBackoff && o.restartDue:
		return stepRestartDelayed
	}
	return stepNone
}

// planExit returns the step that leads to the intent after an exit.
func planExit(d desired, after intent) step {
	switch {
	case !after.isRunningInRow():
		return stepRecordExit
	case d.evacuated:
		return stepNone
	case after.state == intentBackoff:
		return stepDelayRestart
	}
	return stepRestart
}

// desiredState reads the desired state of an instance for a member. i is nil if the cluster has no such instance.
func desiredState(view *state.View, i *state.Instance, member string) desired {
	if i == nil {
		return desired{owner: noRow}
	}
	config, _ := view.Expand(i)
	d := desired{
		owner: ownerless, phase: i.Phase, pending: i.Operation().Kind, switched: i.Operation().Final, running: i.Running,
		startReported: i.Config[state.PowerKey] == state.PowerRunning, evacuated: isEvacuated(view, i), startsOffline: mayStartOffline(i),
	}
	d.lacksData, d.failed = view.CheckData(i.ID) != nil, i.Failure != ""
	if i.MemberID == member {
		d.owner = ownedHere
	} else if view.OwnedByOther(i, member) {
		d.owner = ownedThere
	}
	d.autorestart, _ = api.ParseBool(config["boot.autorestart"])
	d.restartsUnhealthy = health.Restarts(config)
	return d
}
