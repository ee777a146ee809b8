package state

import (
	"maps"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// This file has the effects of a rollout on other commands and loops, and theirs on the rollout.

// WarnRollout is the type of the warning about a rollout that has paused by itself, or was refused.
const WarnRollout = "Rollout stopped"

// RolloutProblems returns the problem of the type WarnRollout, if there is one.
func (v *View) RolloutProblems() []Problem {
	r, ok := v.Rollout()
	if !ok || r.Failure == "" {
		return nil
	}
	return []Problem{{Type: WarnRollout, Entity: r.ID, Severity: api.WarningHigh, Message: r.Failure + "; " + r.Hint}}
}

// HoldsFormat reports whether an upgrade keeps the store at its format, although all members may support a newer one.
func (v *View) HoldsFormat() bool {
	r, ok := v.Rollout()
	return ok && r.Held
}

// IsInstalling reports whether a rollout is about to restart a member's daemon, or has done so. Such a member gives its database
// role away.
func (v *View) IsInstalling(member string) bool {
	r, ok := v.Rollout()
	return ok && r.Step == api.RolloutStepInstall && r.Turn().Member == member
}

// probationTime is how long an upgraded member must stay online after the rollout before healing applies to it again.
const probationTime = 10 * time.Minute

// IsDownForUpgrade reports whether a member has gone offline during its probation. Its containers probably run without a daemon,
// and healing would make the repaired daemon stop them.
func (v *View) IsDownForUpgrade(m *Member) bool {
	r, ok := v.Rollout()
	return ok && m.Offline && r.isOnProbation(m, m.Since)
}

// isOnProbation reports whether a member's installation has begun, and the member has not been online for probationTime without
// interruption since the end of the rollout.
func (r *Rollout) isOnProbation(m *Member, now time.Time) bool {
	since, ok := r.Probation[m.ID]
	if m.Offline {
		now = m.Since
	}
	return ok && (r.IsActive() || now.Sub(r.EndedAt) < probationTime || now.Sub(since) < probationTime)
}

func (r *Rollout) beginProbation(member string, now time.Time) {
	r.Probation = maps.Clone(r.Probation)
	collect.Put(&r.Probation, member, now)
}

// followReturn restarts the probation of an offline member that is about to be marked as online.
func (tx *transaction) followReturn(m *Member) {
	if tx.view().IsDownForUpgrade(m) {
		r, _ := rolloutOf(tx.Txn)
		r = r.clone()
		r.beginProbation(m.ID, tx.now)
		rolloutTable.put(tx, r)
	}
}

// RolloutForbidsOutage reports whether a rollout is evacuating a member, and must not stop its instances.
func (v *View) RolloutForbidsOutage(member string) bool {
	r, ok := v.Rollout()
	return ok && !r.AllowOutage && v.rolloutEvacuates(member)
}

func (v *View) rolloutEvacuates(member string) bool {
	r, ok := v.Rollout()
	return ok && r.Step == api.RolloutStepEvacuate && r.Turn().Member == member
}

// SettingsHash identifies what users have configured for an instance. A move does not change it, and neither do the keys
// user.* of a profile, which have no effect and concern many instances.
func (v *View) SettingsHash(i *Instance) string {
	config, devices := v.Expand(i)
	maps.DeleteFunc(config, func(key, _ string) bool { return strings.HasPrefix(key, "user.") && i.Config[key] == "" })
	return hashOf(WithoutVolatile(config), devices, i.Image)[:16]
}

// expectations returns Rollout.Expected for the arguments of RolloutStart.
func (tx *transaction) expectations(down, healthy []string) (all map[string]Expectation) {
	view, isDown, isHealthy := tx.view(), collect.Set(down), collect.Set(healthy)
	for _, i := range view.Instances("") {
		if !i.Running || i.Phase != InstanceCreated || isDown[i.ID] {
			continue
		}
		e := Expectation{Settings: view.SettingsHash(i), Healthy: isHealthy[i.ID]}
		if r, ok := view.Replication(i.ID); ok {
			failover, _ := view.FailoverState(r, tx.now)
			e.Protected = failover == api.FailoverProtected
		}
		collect.Put(&all, i.ID, e)
	}
	return all
}

// followPower waives the expectation for a container that a user has stopped or paused, until the container runs again.
// One that has exited by itself keeps its expectation.
func (tx *transaction) followPower(i *Instance, event string) {
	r, ok := rolloutOf(tx.Txn)
	if !ok {
		return
	}
	e, isExpected := r.Expected[i.ID]
	isHalted := tx.cmd.Requestor != nil && (!i.Running || event == "paused")
	runsAgain := i.Running && (event == "started" || event == "restarted" || event == "resumed")
	if isExpected && (isHalted && !e.Waived || runsAgain && e.Waived) {
		r = r.clone()
		r.Expected = maps.Clone(r.Expected)
		tx.setWaived(r.Expected, i.ID, isHalted)
		rolloutTable.put(tx, r)
	}
}

// setWaived sets Expectation.Waived in a copy of Rollout.Expected.
func (tx *transaction) setWaived(all map[string]Expectation, instance string, isWaived bool) {
	if e, ok := all[instance]; ok && tx.has(FeatureIntent) {
		e.Waived = isWaived
		all[instance] = e
	} else if isWaived {
		delete(all, instance)
	}
}

// followMaintenance records whether the rollout restores a member that has just left the maintenance state from. It does if the
// cluster has evacuated the member before the end of its turn: for the rollout, by healing, or at a shutdown.
func (tx *transaction) followMaintenance(m *Member, from MaintenanceState) {
	r, ok := rolloutOf(tx.Txn)
	if !ok || !r.IsActive() || from != "" {
		return
	}
	r = r.clone()
	byCluster := tx.cmd.Requestor == nil
	if turn := r.openTurnOf(m.ID); turn != nil {
		turn.Evacuated = byCluster
	}
	r.Displaced = collect.Filter(r.Displaced, func(id string) bool { return id != m.ID })
	if byCluster && r.Turn().Member != m.ID {
		r.Displaced = append(r.Displaced, m.ID)
	}
	tx.storeRollout(r)
}

// forgetRollout cancels an active rollout after a quorum recovery or a restore, since its row may be older than what the members
// have done. A restored cluster also drops the hold, because it begins with the format of its only member.
func (tx *transaction) forgetRollout(cause string, keepHold bool) {
	r, ok := rolloutOf(tx.Txn)
	if !ok {
		return
	}
	r = r.clone()
	r.Held = r.Held && keepHold
	if r.Turn().Member != "" {
		turn := &r.Turns[r.Current]
		turn.Outcome, turn.EndedAt, turn.Note = api.RolloutStepSkipped, tx.now, cause+" has canceled the rollout"
	}
	if r.IsActive() {
		r.Failure, r.Hint = "", ""
		tx.endRollout(r, api.RolloutCanceled)
	}
	tx.storeRollout(r)
}
