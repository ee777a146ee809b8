package state

import (
	"maps"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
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

// IsDownForUpgrade reports whether a member is installing, or has been offline since an installation that was given up. Its
// containers probably run without a daemon, and healing would make the repaired daemon stop them.
func (v *View) IsDownForUpgrade(m *Member) bool {
	r, ok := v.Rollout()
	return ok && (v.IsInstalling(m.ID) || m.Offline && r.isStranded(m))
}

// isStranded reports whether a member has not returned since its installation was given up.
func (r *Rollout) isStranded(m *Member) bool { return m.Since.Before(r.Stranded[m.ID]) }

// RolloutForbidsOutage reports whether a rollout is evacuating a member, and must not stop its instances.
func (v *View) RolloutForbidsOutage(member string) bool {
	r, ok := v.Rollout()
	return ok && !r.AllowOutage && r.Step == api.RolloutStepEvacuate && r.Turn().Member == member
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

// followPower ends the expectation for a container that a user has stopped or paused. One that has exited by itself keeps it.
func (tx *transaction) followPower(i *Instance, event string) {
	r, ok := rolloutOf(tx.Txn)
	if !ok || tx.cmd.Requestor == nil || i.Running && event != "paused" {
		return
	}
	if _, isExpected := r.Expected[i.ID]; isExpected {
		r = r.clone()
		r.Expected = maps.Clone(r.Expected)
		delete(r.Expected, i.ID)
		rolloutTable.put(tx, r)
	}
}

// followMaintenance records whether the rollout restores a member that has just left the maintenance state from. It does if the
// cluster has evacuated the member before the end of its turn: for the rollout, by healing, or at a shutdown.
func (tx *transaction) followMaintenance(m *Member, from string) {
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
