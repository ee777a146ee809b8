package lifecycle

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// removalRetryInterval is the time until a failed step of a removal is retried.
	removalRetryInterval = time.Second
	// leaveTimeout limits one proposal to leave.
	leaveTimeout = 5 * time.Second
)

// PointLeft is the failpoint after this member has learned of its removal.
const PointLeft = "leave.left"

// watchRemoval reacts to the removal of this member. In a graceful removal the member leaves as soon as the cluster can
// spare it, and resets itself. After a forced removal it keeps its data.
//
// watchRemoval also runs the functions of runTask, so all resets and restores happen on its goroutine.
func (l *Lifecycle) watchRemoval() {
	for {
		swapped := l.current.nextSwap()
		store := l.current.Store()
		view := store.Local()
		done := l.removalStep(store, view)
		var removed <-chan struct{}
		if _, known := store.Removal(); !known {
			removed = store.WatchRemoval()
		}
		var again <-chan time.Time
		if !done {
			again = time.After(removalRetryInterval)
		}
		select {
		case <-view.WatchMembers():
		case <-removed:
		case <-again:
		case task := <-l.tasks:
			task()
		case <-swapped:
		case <-l.ctx.Done():
			return
		}
	}
}

// runTask runs task, which replaces the database, on the goroutine of watchRemoval. That serializes such tasks, and makes
// Wait cover them. A started task continues after ctx ends. name identifies the task in errors.
func (l *Lifecycle) runTask(ctx context.Context, name string, task func() error) error {
	result := make(chan error, 1)
	select {
	case l.tasks <- func() { result <- task() }:
	case <-ctx.Done():
		return api.Errorf(api.Timeout, "This server is busy leaving its cluster")
	case <-l.ctx.Done():
		return api.ShuttingDown
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return api.Errorf(api.OutcomeUnknown, "Outcome unknown: the %s continues in the background", name)
	}
}

// removalStep runs the step of a removal that is due, if any. It returns false if the step must be retried.
func (l *Lifecycle) removalStep(store *raftstore.Store, view *raftstore.View) (done bool) {
	if _, removed := store.Removal(); !removed {
		if !membership.ReadyToLeave(view.View, store.ID()) {
			return true
		}
		if err := l.proposeLeave(store); err != nil {
			l.log.Info("this member is being removed; waiting for the cluster's confirmation", "err", err)
		}
	}
	r, removed := store.Removal()
	return removed && l.handleRemoval(store, r)
}

// proposeLeave tells the cluster that this member has handed over its roles and leaves.
func (l *Lifecycle) proposeLeave(store *raftstore.Store) error {
	ctx, cancel := context.WithTimeout(l.ctx, leaveTimeout)
	defer cancel()
	res, err := raftstore.Propose(ctx, store, state.KindMemberLeave, l.cfg.Now(), nil, state.MemberLeave{ID: store.ID()})
	if err != nil {
		return err
	}
	return store.Left(res)
}

// handleRemoval resets this server after a graceful removal, and saves a forced one.
func (l *Lifecycle) handleRemoval(store *raftstore.Store, r *state.Removed) (done bool) {
	if err := l.cfg.Failpoint.At(PointLeft); err != nil {
		return false
	}
	if r.Graceful {
		if err := l.reset(store, func() error { return l.recordLeaveFates(store) }); err != nil {
			l.log.Warn("cannot reset this server after its removal; retrying", "err", err)
			return false
		}
		l.log.Info("left the cluster; this server is now standalone", "name", r.Name)
		return true
	}
	if saved, ok := l.local.Removal(); ok && saved.Replica == r.ID {
		return true
	}
	l.log.Error("this server was forcibly removed from its cluster and keeps its data", "name", r.Name, "at", r.At, "hint", state.ReturnHint(r.Name))
	err := l.local.SetRemoval(localstore.Removal{Replica: r.ID, Name: r.Name, At: r.At, Graceful: r.Graceful})
	if err != nil {
		l.log.Error("cannot save the removal", "err", err)
	}
	return err == nil
}

// recordLeaveFates records the fates for a graceful removal. The cluster allows one only for a member without instances
// and volumes, so any that remain have no rows. Then the pools and networks stay.
func (l *Lifecycle) recordLeaveFates(store *raftstore.Store) error {
	data, err := l.cfg.Builder.LocalData(l.ctx)
	keep := err != nil || len(data.Instances)+len(data.Volumes) > 0
	if keep {
		l.log.Warn("keeping storage pools and networks that may have data without database records; see incus admin recover", "err", err)
	}
	return l.cfg.Builder.SetFates(func(n localstore.Resource) localstore.Retention {
		switch {
		case n.Owner != store.ID():
			return n.Retention
		case keep && n.Done && n.Kind != state.EntityVolume:
			return localstore.RetentionKeep
		}
		return ""
	})
}

// savedRemoval returns the saved removal of a database's member; nil if there is none.
func (l *Lifecycle) savedRemoval(databaseID string) *state.Removed {
	saved, ok := l.local.Removal()
	if !ok || saved.Replica != databaseID {
		return nil
	}
	return &state.Removed{ID: saved.Replica, Name: saved.Name, At: saved.At, Graceful: saved.Graceful, Fingerprint: l.cfg.Keys.Server().Fingerprint()}
}

// AwaitStandalone waits for the reset that follows a graceful removal, if one is pending, so that a request that changes
// something finds the standalone server. It blocks for resetWaitTimeout at most.
func (l *Lifecycle) AwaitStandalone(ctx context.Context) {
	if store := l.current.Store(); store != nil && leftGracefully(store) {
		l.awaitReset(ctx)
	}
}

func leftGracefully(store *raftstore.Store) bool {
	r, removed := store.Removal()
	return removed && r.Graceful
}

// ClearClusterAddress unsets cluster.https_address on a server that has left its cluster, so that the next cluster gets
// the address that the server has then. An address that differs from core.https_address was set deliberately, and stays.
func (l *Lifecycle) ClearClusterAddress() {
	l.cfg.ConfigLock.Lock()
	defer l.cfg.ConfigLock.Unlock()
	local := l.local.Config()
	cluster, core := local[config.ClusterAddress], local[config.CoreAddress]
	if cluster == "" || l.current.Local().Cluster().Enabled ||
		config.CanonicalAddress(cluster, config.DefaultPort) != config.CanonicalAddress(core, config.DefaultPort) {
		return
	}
	if err := l.local.SetConfig(map[string]string{config.ClusterAddress: ""}); err != nil {
		l.log.Error("cannot unset the address in the former cluster", "key", config.ClusterAddress, "err", err)
	}
	l.cfg.Listeners.Reconcile()
}
