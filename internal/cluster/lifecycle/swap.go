package lifecycle

import (
	"errors"

	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Failpoints of a restore and of rejoining a recovered cluster.
const (
	// PointRebuilt: the new database is on disk, but the old one is still in use.
	PointRebuilt = "rebuilt"
	// PointSwitched: the local store names the new database, which is not open yet.
	PointSwitched = "switched"
)

// swap puts next in use, which the local store already names, and deletes the old database.
func (l *Lifecycle) swap(next *raftstore.Store) {
	old := l.current.store.Swap(next)
	l.cfg.Builder.DatabaseSwapped()
	old.WakeWatchers()
	l.watchFailure(next)
	l.current.notifySwap()
	l.cfg.OnSwap()
	l.cfg.Listeners.Reconcile()
	l.cfg.Keys.ExportCluster()
	if err := l.closeStore(old); err != nil {
		l.log.Warn("cannot close the old database", "err", err)
	}
	l.sweep()
}

// rebuild builds a database from view and puts it in use. After a failure before the commit, the old database stays in
// use. After a later one the daemon stops, and its next start opens the new database.
func (l *Lifecycle) rebuild(view *state.View, to localstore.Switch) error {
	err := raftstore.Build(l.dir(to.Replica), view, view.Term())
	if err == nil {
		err = l.cfg.Failpoint.At(PointRebuilt)
	}
	if err != nil {
		l.removeDir(to.Replica.Dir)
		return err
	}
	if err := l.local.SwitchReplica(to); err != nil {
		return err // the transaction may have reached the disk, so both directories stay until the next start
	}
	l.passFailpoint(PointSwitched)
	return l.openAndSwap(to.Replica)
}

// openAndSwap opens the database that the local store names, and puts it in use. It stops the daemon on failure.
func (l *Lifecycle) openAndSwap(rep localstore.Replica) error {
	next, err := l.openStore(rep, l.raftPeers(l.local.Peers()), false, false)
	if err != nil {
		l.cfg.OnFailure(err)
		return err
	}
	l.cfg.Endpoint.Attach(next)
	l.swap(next)
	return nil
}

// watchFailure stops the daemon when store fails: a member that cannot write must not appear healthy. If the cluster
// has only rolled back entries that store had applied, or if Raft is stuck, it reopens store instead.
func (l *Lifecycle) watchFailure(store *raftstore.Store) {
	l.wg.Go(func() {
		select {
		case err := <-store.Failed():
			if errors.Is(err, raftstore.ErrReopen) && l.reopen(store, err) {
				return
			}
			l.cfg.OnFailure(err)
		case <-l.ctx.Done():
		}
	})
}

// reopen closes and reopens the database in use, which rebuilds its tables. Requests fail as unavailable meanwhile. It
// returns false if the caller must stop the daemon instead.
func (l *Lifecycle) reopen(store *raftstore.Store, cause error) bool {
	unblock, err := l.BlockJoins()
	if err != nil {
		return false
	}
	defer unblock()
	rep, ok := l.local.Current()
	if !ok || l.current.Store() != store || l.cfg.Stopping() {
		return false
	}
	if err := l.closeStore(store); err != nil {
		l.log.Warn("cannot close the database before reopening it", "err", err)
		return false
	}
	if err := l.openAndSwap(rep); err == nil {
		l.log.Warn("reopened the database", "cause", cause)
	}
	return true // openAndSwap has stopped the daemon if it failed
}
