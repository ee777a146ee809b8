package instances

import (
	"slices"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/health"
)

// maxStartFailures is how often autostart tries an instance.
const maxStartFailures = 3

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
	phase string
	// pending is the kind of the pending operation, if any.
	pending string
	// switched says that the pending move has made this member the owner.
	switched bool
	running  bool
	// startReported says that the last recorded power event is a completed start.
	startReported bool
	evacuated     bool
	// alwaysStart and neverStart are boot.autostart=true and false. With neither, an instance returns to its last state.
	alwaysStart, neverStart bool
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
func (d desired) keepsTrying() bool { return d.running && (d.autorestart || d.restartsUnhealthy) }

// observed is what this member knows about a container.
type observed struct {
	status api.StatusCode
	// watched says that this daemon has seen the container running and has not stopped it. exited then says that the
	// container has exited, and rebooted that it did so to reboot.
	watched, exited, rebooted bool
	// startReported says that this daemon has reported the start of the watched container.
	startReported bool
	stopRequested bool
	// outlastedEvacuation says that the container has not shut down for the evacuation, which may not kill it.
	outlastedEvacuation bool
	// plugged says that host-side NICs may exist.
	plugged bool
	// mayBeFrozen says that an interrupted copy may have left the container frozen.
	mayBeFrozen bool
	// hasRun says that the container has been started on this host. It is observed only in the phase InstanceCreating.
	hasRun bool
	// stoppedByDaemon says that an evacuation, a move, a promotion, a restore, an update or the restart of a protected
	// container has left it stopped. It then starts again even with boot.autostart=false.
	stoppedByDaemon bool
	// powerDecided says that boot.autostart=true has had its effect, or that a request has overridden it.
	powerDecided bool
	// configStale says that the running container lacks part of its configuration.
	configStale   bool
	startFailures int
	// restartPending says that an automatic restart is scheduled, and restartDue that nothing delays it any more.
	restartPending, restartDue bool
}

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
	stepSettleUpdate  step = "settle update"  // commit or roll back an image update that its request has left on trial
	stepArrive        step = "arrive"         // start the container of a move, and finish or roll back that move
	stepActivate      step = "activate"       // create the volumes of a promoted instance from its replica
	stepEvacuate      step = "evacuate"       // stop the container, and keep the desired state
	stepReportStart   step = "report start"   // complete an interrupted start
	stepConfigure     step = "configure"      // apply the configuration to the running container
	stepStart         step = "start"          // autostart
	stepRestart       step = "restart"        // after a reboot from inside
	stepRecordExit    step = "record exit"    // the guest has powered off, which counts as a request to stop
	stepStayStopped   step = "stay stopped"   // by boot.autostart=false, or because automatic restarts were switched off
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

// planUpdate neither restarts a version that is on trial nor records its exit, because the former version is to run in its place.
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
	case o.watched && !o.exited: // the watcher is about to report the exit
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
	restarts := o.restartDue && d.restartsUnhealthy && !o.stopRequested
	switch {
	case !o.watched || o.exited:
		return stepWatch
	case d.evacuated && o.outlastedEvacuation:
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
	if d.running && o.exited {
		switch restart := o.rebooted || d.autorestart && !o.stopRequested; {
		case !restart:
			return stepRecordExit
		case d.evacuated:
			return stepNone
		case !o.rebooted:
			return stepDelayRestart
		}
		return stepRestart
	}
	if d.running && o.restartPending && !d.evacuated && !d.lacksData {
		switch {
		case !d.keepsTrying():
			return stepStayStopped
		case o.restartDue:
			return stepRestartDelayed
		}
		return stepNone
	}
	switch wanted := d.running || d.alwaysStart && !o.powerDecided; {
	case !wanted, d.evacuated, o.startFailures >= maxStartFailures:
		return stepNone
	case d.neverStart && !o.stoppedByDaemon && d.pending != state.OperationRebuild: // an earlier daemon has stopped it for that
		return stepStayStopped
	case d.lacksData && !d.failed:
		return stepReportNoData
	case d.lacksData:
		return stepAwaitData
	}
	return stepStart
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
	autostart, set := api.ParseBool(config["boot.autostart"])
	d.alwaysStart, d.neverStart = autostart && !i.Held, set && !autostart && !view.AwaitsStartAfterPromotion(i)
	d.autorestart, _ = api.ParseBool(config["boot.autorestart"])
	d.restartsUnhealthy = health.Restarts(config)
	return d
}
