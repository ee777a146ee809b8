package lifecycle

import (
	"context"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
)

const (
	// resetWaitTimeout limits the wait for the reset that follows a graceful removal.
	resetWaitTimeout = 10 * time.Second
	// quorumCheckTimeout is how long Reset waits for an answer from the cluster that the server would leave.
	quorumCheckTimeout = 2 * time.Second
)

// Failpoints of a reset, including the one that follows a graceful removal.
const (
	// PointEmptyCreated: an empty database exists beside the one in use.
	PointEmptyCreated = "leave.emptied"
	// PointResetPrepared: the fates of the resources are recorded, and the local store still names the old database.
	PointResetPrepared = "leave.prepared"
	// PointResetCommitted: the local store names the empty database, which is not in use yet.
	PointResetCommitted = "leave.startedOver"
)

// Reset makes this server an empty standalone one, and deletes its containers and volumes. It refuses on a member of a
// working cluster and, without force, on a member whose cluster does not answer. On a standalone server it deletes the
// remaining resources of former clusters, if there are any.
//
// Reset applies only to the database that is in use when it is called. It checks twice, at once and right before the
// commit: a fenced or partitioned member may have rejoined a working cluster by then.
func (l *Lifecycle) Reset(ctx context.Context, force bool) error {
	select {
	case <-l.started:
	case <-ctx.Done():
		return errStarting()
	}
	store := l.current.Store()
	former := func(n localstore.Resource) bool { return !slices.Contains(l.local.ReplicaIDs(), n.Owner) }
	if !store.Local().Cluster().Enabled && slices.ContainsFunc(l.local.Resources(), former) {
		return l.discardFormer(ctx, former)
	}
	if err := checkReset(ctx, store, force); err != nil {
		return err
	}
	l.log.Warn("resetting this server to standalone at an administrator's request")
	err := l.runTask(ctx, "reset", func() error {
		return l.reset(store, func() error {
			if err := checkReset(l.ctx, store, force); err != nil {
				return err
			}
			return l.cfg.Builder.SetFates(func(localstore.Resource) localstore.Retention { return localstore.RetentionDiscard })
		})
	})
	if err != nil {
		return err
	}
	return l.awaitDiscard(ctx)
}

// revokeUncommittedReset clears the fates left by a reset that failed or crashed before its commit. The caller has
// blocked joins, so no reset is running.
func (l *Lifecycle) revokeUncommittedReset() error {
	current := l.current.ID()
	return l.cfg.Builder.SetFates(func(n localstore.Resource) localstore.Retention {
		if n.Owner == current && n.Retention == localstore.RetentionDiscard {
			return ""
		}
		return n.Retention
	})
}

// discardFormer deletes the resources for which former returns true.
func (l *Lifecycle) discardFormer(ctx context.Context, former func(localstore.Resource) bool) error {
	unblock, err := l.BlockJoins()
	if err != nil {
		return err
	}
	defer unblock()
	err = l.cfg.Builder.SetFates(func(n localstore.Resource) localstore.Retention {
		if former(n) {
			return localstore.RetentionDiscard
		}
		return n.Retention
	})
	if err != nil {
		return err
	}
	return l.awaitDiscard(ctx)
}

func (l *Lifecycle) awaitDiscard(ctx context.Context) error {
	if err := l.cfg.Builder.AwaitCleanup(ctx, func(string) {}); err != nil {
		return api.AsError(err).WithHint("this server is standalone and keeps retrying; fix the cause, then run incus admin cluster reset again")
	}
	return nil
}

// checkReset returns why the member with this database must not be reset, or nil.
func checkReset(ctx context.Context, store *raftstore.Store, force bool) error {
	if reason := store.FenceReason(); reason != nil && reason.Reason == api.MemberCopied {
		return reason // a clone that shares disks with the member would delete the member's pools
	}
	excluded := store.Excluded() != nil
	view, hasQuorum := store.Local(), false
	if view.Cluster().Enabled && !excluded {
		ctx, cancel := context.WithTimeout(ctx, quorumCheckTimeout)
		defer cancel()
		if fresh, err := store.Read(ctx); err == nil {
			view, hasQuorum = fresh, true
		}
		excluded = store.Excluded() != nil
	}
	return membership.MayReset(view.View, store.ID(), excluded, hasQuorum, force)
}

// reset replaces old by an empty standalone database. It fails if old is no longer in use, or if check fails right before
// the commit. The server keeps its key and its local configuration. The old database's pools and networks follow the fates
// that check has recorded, in the background.
func (l *Lifecycle) reset(old *raftstore.Store, check func() error) error {
	unlock, err := l.resetting.LockContext(l.ctx, "")
	if err != nil {
		return api.ShuttingDown
	}
	defer unlock()
	unblock, err := l.BlockJoins()
	if err != nil {
		return err
	}
	defer unblock()
	if l.current.Store() != old {
		return api.Errorf(api.Conflict, "This server has already left that cluster")
	}
	rep := newStandalone()
	next, err := l.openStore(rep, nil, true, true)
	if err != nil {
		return err
	}
	err = l.prepareEmpty(next, rep, check)
	prepared := err == nil
	if prepared {
		err = l.local.StartOver(rep)
	}
	if err != nil {
		if err := next.Close(); err != nil {
			l.log.Warn("cannot close the empty database", "err", err)
		}
		if !prepared { // otherwise the failed transaction may have reached the disk
			l.removeDir(rep.Dir)
		}
		return err
	}
	l.passFailpoint(PointResetCommitted)
	l.cfg.Endpoint.Attach(next)
	l.swap(next)
	l.ClearClusterAddress()
	return nil
}

// prepareEmpty initializes the empty database, and then calls check.
func (l *Lifecycle) prepareEmpty(next *raftstore.Store, rep localstore.Replica, check func() error) error {
	if err := l.initCluster(next, rep.ClusterID); err != nil {
		return err
	}
	if err := l.cfg.Failpoint.At(PointEmptyCreated); err != nil {
		return err
	}
	if err := check(); err != nil {
		return err
	}
	return l.cfg.Failpoint.At(PointResetPrepared)
}

// awaitReset waits, for resetWaitTimeout at most, until no reset is running or pending after a graceful removal.
func (l *Lifecycle) awaitReset(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resetWaitTimeout)
	defer cancel()
	for {
		swapped := l.current.nextSwap()
		unlock, err := l.resetting.LockContext(ctx, "")
		if err != nil {
			return
		}
		unlock()
		if !leftGracefully(l.current.Store()) {
			return
		}
		select { // the reset has not begun yet
		case <-swapped:
		case <-ctx.Done():
			return
		}
	}
}
