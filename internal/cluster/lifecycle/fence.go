package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// rejoinInterval is the time between two attempts to rejoin a recovered cluster.
	rejoinInterval = 2 * time.Second
	// fetchTimeout limits one download of that cluster's state. A stalled download ends sooner.
	fetchTimeout = 10 * time.Minute
	// readmitTimeout limits one request for readmission.
	readmitTimeout = 10 * time.Second
)

// Failpoints of rejoining a recovered cluster. PointRebuilt and PointSwitched lie between them.
const (
	// PointFenced: this server has saved that it is fenced.
	PointFenced = "fenced"
	// PointReadmitted: the recovered cluster has readmitted this member, which has not saved that yet.
	PointReadmitted = "readmitted"
)

// savedExclusion returns the saved reason why this server is excluded from its cluster; nil if there is none.
func (l *Lifecycle) savedExclusion() *api.Error {
	saved, ok := l.local.Exclusion()
	if !ok {
		return nil
	}
	return &api.Error{Reason: api.Reason(saved.Reason), Message: saved.Message, Hint: saved.Hint}
}

// saveExclusion saves why the database in dir is excluded. If final is set, only a reset ends the exclusion.
func (l *Lifecycle) saveExclusion(dir string, reason *api.Error, final bool) {
	record := localstore.Exclusion{
		Reason: string(reason.Reason), Message: reason.Message, Hint: reason.NextStep(), Since: l.cfg.Now().UTC(), Final: final,
	}
	if err := l.local.SetExclusion(dir, record); err != nil {
		l.log.Error("cannot save that this member is fenced", "err", err)
	}
}

// onFenced is called when this server learns that its cluster was recovered without it.
func (l *Lifecycle) onFenced(dir string, reason *api.Error) {
	l.saveExclusion(dir, reason, false)
	l.passFailpoint(PointFenced)
	l.fenced.Notify()
}

// watchFencing rejoins the recovered cluster each time this member is fenced.
func (l *Lifecycle) watchFencing() {
	controller.Loop{Wake: l.fenced}.Run(l.ctx, l.cfg.Env, func(_ context.Context, pass *controller.Pass) error {
		if again := l.rejoinStep(); again {
			pass.Pause(rejoinInterval) // also if the step itself has learned of the fencing again
			pass.RepeatIn(0)
		}
		return nil
	})
}

// rejoinStep runs the step that is due, if any: adopting the recovered state, or requesting readmission. A member that
// is fenced again before its readmission starts over with the later recovery.
func (l *Lifecycle) rejoinStep() (again bool) {
	store := l.current.Store()
	exclusion, excluded := l.local.Exclusion()
	readmission, pending := l.local.Readmission()
	switch {
	case excluded && (exclusion.Final || api.Reason(exclusion.Reason) != api.MemberFenced):
		return false
	case !excluded && pending:
		return l.requestReadmission(store, readmission)
	case !excluded:
		return false
	}
	ctx, cancel := context.WithTimeout(l.ctx, fetchTimeout)
	defer cancel()
	view, err := store.FetchState(ctx)
	switch {
	case errors.Is(err, api.MemberFenced):
		l.abandonRejoin(store, api.AsError(err))
		return false
	case err != nil:
		l.log.Debug("cannot fetch the recovered cluster's state; retrying", "err", err)
		return true
	case view.IsOutdated(): // this member's services may be running, and the recovered cluster raises its format without it
		return true
	}
	if err := l.adoptRecovered(store, view); err != nil {
		l.log.Error("cannot adopt the recovered cluster's state; retrying", "err", err)
	}
	return true
}

// abandonRejoin makes the exclusion final.
func (l *Lifecycle) abandonRejoin(store *raftstore.Store, reason *api.Error) {
	l.log.Error("this member cannot rejoin the recovered cluster", "err", reason.Message, "hint", reason.NextStep())
	l.saveExclusion(filepath.Base(store.Dir()), reason, true)
	store.SetFenceReason(reason)
}

// adoptRecovered replaces the fenced database by one with the recovered cluster's state, and records in the same
// transaction that a readmission is pending.
func (l *Lifecycle) adoptRecovered(old *raftstore.Store, view *state.View) error {
	unblock, err := l.BlockJoins()
	if err != nil {
		return err
	}
	defer unblock()
	if l.current.Store() != old {
		return nil // this server was reset meanwhile
	}
	at := old.Position()
	rep := localstore.Replica{
		ID: old.ID(), ClusterID: old.ClusterID(), Incarnation: view.Cluster().Incarnation,
		Dir: fmt.Sprintf("%s.%d", old.ID(), view.Cluster().Incarnation),
	}
	readmit := localstore.Readmission{Incarnation: at.Incarnation, Recovery: at.Recovery, Index: at.Index, Term: at.Term}
	return l.rebuild(view, localstore.Switch{Replica: rep, Readmit: &readmit})
}

// requestReadmission asks the recovered cluster to lift the fence, unless this server was reset meanwhile.
func (l *Lifecycle) requestReadmission(store *raftstore.Store, at localstore.Readmission) (again bool) {
	unlock, err := l.resetting.LockContext(l.ctx, "")
	if err != nil {
		return false
	}
	defer unlock()
	if l.current.Store() != store {
		return true
	}
	ctx, cancel := context.WithTimeout(l.ctx, readmitTimeout)
	defer cancel()
	err = store.Readmit(ctx, state.MemberReadmit{ID: store.ID(), Incarnation: at.Incarnation, Recovery: at.Recovery, Index: at.Index, Term: at.Term})
	switch {
	case errors.Is(err, api.MemberFenced), errors.Is(err, api.MemberRemoved):
		reason := api.AsError(err)
		store.Fence(reason)
		l.abandonRejoin(store, reason)
	case err != nil:
		l.log.Debug("readmission failed; retrying", "err", err)
		return true
	default:
		l.passFailpoint(PointReadmitted)
		l.log.Info("rejoined the recovered cluster", "incarnation", store.Local().Cluster().Incarnation)
	}
	if err := l.local.ClearReadmission(); err != nil {
		l.log.Error("cannot clear the pending readmission", "err", err)
	}
	return false
}
