package daemon

import (
	"context"
	"net/http"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// removalPause is the pause after a failed step of leaving the cluster.
	removalPause = time.Second
	// leaveTime limits one attempt to tell the cluster that this member leaves.
	leaveTime = 5 * time.Second
	// startOverWait is how long forming or joining a new cluster waits until this server has left the old one.
	startOverWait = 10 * time.Second
	// resetCheck is how long a reset waits for an answer of the cluster that this server would leave.
	resetCheck = 2 * time.Second
)

// Steps of leaving a cluster, for Config.Reach. Each names what has just been done.
const (
	PointLeft        = "leave.left"    // the cluster has dropped this member
	PointEmptied     = "leave.emptied" // there is an empty replica beside the old one
	PointStartedOver = "leave.startedOver"
)

// watchRemoval follows what the cluster does with this member. A member that is being removed leaves as soon as the
// cluster can do without it, and becomes an empty standalone server. A member that was removed without being asked
// keeps its data and logs that.
//
// Only watchRemoval replaces the replica by an empty or a restored one.
func (d *Daemon) watchRemoval() {
	for {
		swapped := d.swap()
		store := d.current.store.Load()
		view := store.Local()
		done := d.removalStep(store, view)
		var removed <-chan struct{}
		if _, known := store.Removal(); !known {
			removed = store.WatchRemoval()
		}
		var again <-chan time.Time
		if !done {
			again = time.After(removalPause)
		}
		select {
		case <-view.WatchMembers():
		case <-removed:
		case <-again:
		case f := <-d.turns:
			f()
		case <-swapped:
		case <-d.ctx.Done():
			return
		}
	}
}

// removalStep does what is due about this member's removal. It returns false if that must be tried again.
func (d *Daemon) removalStep(store *raftstore.Store, view *raftstore.View) (done bool) {
	if _, removed := store.Removal(); !removed {
		if !membership.ReadyToLeave(view.View, store.ID()) {
			return true
		}
		if err := d.proposeLeave(store); err != nil {
			d.log.Info("this server is being removed, and no answer says yet that it may go", "err", err)
		}
	}
	r, removed := store.Removal()
	return removed && d.takeRemoval(store, r)
}

// proposeLeave tells the cluster that this member has handed over everything and leaves.
func (d *Daemon) proposeLeave(store *raftstore.Store) error {
	ctx, cancel := context.WithTimeout(d.ctx, leaveTime)
	defer cancel()
	res, err := raftstore.Propose(ctx, store, state.KindMemberLeave, d.cfg.Now(), nil, state.MemberLeave{ID: store.ID()})
	if err != nil {
		return err
	}
	return store.Left(res)
}

// takeRemoval does what a removal requires of this server. It reports whether that is done.
func (d *Daemon) takeRemoval(store *raftstore.Store, r *state.Removed) (done bool) {
	if err := d.reach(PointLeft); err != nil {
		return false
	}
	if r.Graceful {
		if err := d.startOver(store, func() error { return nil }); err != nil {
			d.log.Warn("this server was removed from its cluster and could not start over yet; trying again", "err", err)
			return false
		}
		d.log.Info("left the cluster; this is a standalone server now", "name", r.Name)
		return true
	}
	if noted, ok := d.local.Removal(); ok && noted.Replica == r.ID {
		return true
	}
	d.log.Error("this server was removed from its cluster without being asked; its data are kept. "+
		"Copy what you need from its storage pools; then incus admin cluster reset makes it an empty server", "name", r.Name, "at", r.At)
	err := d.local.SetRemoval(localstore.Removal{Replica: r.ID, Name: r.Name, At: r.At, Graceful: r.Graceful})
	if err != nil {
		d.log.Error("note the removal", "err", err)
	}
	return err == nil
}

// notedRemoval returns the removal of the replica's member that an earlier run has saved; nil if there is none.
func (d *Daemon) notedRemoval(replica string) *state.Removed {
	noted, ok := d.local.Removal()
	if !ok || noted.Replica != replica {
		return nil
	}
	return &state.Removed{ID: noted.Replica, Name: noted.Name, At: noted.At, Graceful: noted.Graceful, Fingerprint: d.own.pair().Fingerprint()}
}

// inTurn lets watchRemoval run f, which replaces the replica. So only one such function runs at a time, and a stop of
// the daemon waits for it. f continues when ctx ends. what names f in messages.
func (d *Daemon) inTurn(ctx context.Context, what string, f func() error) error {
	answer := make(chan error, 1)
	select {
	case d.turns <- func() { answer <- f() }:
	case <-ctx.Done():
		return api.Errorf(api.Timeout, "This server is busy leaving its cluster")
	case <-d.ctx.Done():
		return api.ShuttingDown
	}
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return api.Errorf(api.OutcomeUnknown, "Outcome unknown: the %s goes on", what)
	}
}

// A turn is a lock. Unlike a mutex it lets a caller stop waiting.
type turn chan struct{}

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t turn) give() { <-t }

// startOver makes this server a standalone one with an empty store. It refuses if old is not the replica in use any
// more. Just before the change it calls judge, which may refuse, too.
//
// One transaction of the local store makes the change. A crash before it leaves a folder that the next start deletes.
// After a crash behind it, the next start finds the new replica in use. The server keeps its own key and its local
// settings. The applier removes the pools and networks that were made for the old replica.
func (d *Daemon) startOver(old *raftstore.Store, judge func() error) error {
	if err := d.startingOver.take(d.ctx); err != nil {
		return api.ShuttingDown
	}
	defer d.startingOver.give()
	end, err := d.joiner.Begin()
	if err != nil {
		return err
	}
	defer end()
	if d.current.store.Load() != old {
		return api.Errorf(api.Conflict, "This server has left that cluster already")
	}
	id := uuid.NewString()
	rep := localstore.Replica{ID: id, Dir: id, ClusterID: uuid.NewString()}
	next, err := d.openReplica(rep, nil, true, true)
	if err != nil {
		return err
	}
	err = d.fillEmpty(next, rep, judge)
	keep := err == nil
	if keep {
		err = d.local.StartOver(rep)
	}
	if err != nil {
		if err := next.Close(); err != nil {
			d.log.Warn("close the empty replica", "err", err)
		}
		if !keep { // otherwise the local store may name it on the disk all the same
			d.removeReplica(rep.Dir)
		}
		return err
	}
	d.reachPoint(PointStartedOver)
	d.endpoint.Attach(next)
	d.use(next)
	d.forgetClusterAddress()
	return nil
}

// afterLeaving makes a request for a change wait if this server has just left its cluster. So the request finds the
// empty server that it becomes, and not the old one.
func (d *Daemon) afterLeaving(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if store := d.current.store.Load(); store != nil && r.Method != http.MethodGet {
			if left, removed := store.Removal(); removed && left.Graceful {
				d.awaitStartOver(r.Context())
			}
		}
		next.ServeHTTP(w, r)
	})
}

// awaitStartOver waits until a server that has just left its cluster has become an empty one, before it forms or
// joins the next cluster. It waits for startOverWait at most.
func (d *Daemon) awaitStartOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startOverWait)
	defer cancel()
	for {
		swapped := d.swap()
		if d.startingOver.take(ctx) != nil {
			return
		}
		d.startingOver.give()
		if r, removed := d.current.store.Load().Removal(); !removed || !r.Graceful {
			return
		}
		select { // the server knows that it was removed, but has not begun to start over
		case <-swapped:
		case <-ctx.Done():
			return
		}
	}
}

// fillEmpty makes the first entry of the empty replica, and then calls judge.
func (d *Daemon) fillEmpty(next *raftstore.Store, rep localstore.Replica, judge func() error) error {
	if err := d.initCluster(next, rep.ClusterID); err != nil {
		return err
	}
	if err := d.reach(PointEmptied); err != nil {
		return err
	}
	return judge()
}

// reset makes this server an empty standalone one. It refuses on a member of a cluster that works and, without force,
// on a member of a cluster that does not answer at present.
//
// reset applies only to the replica that was in use when it was called. It decides twice, at once and again just
// before the change: a member that was fenced or cut off may be part of a working cluster by then.
func (d *Daemon) reset(ctx context.Context, force bool) error {
	select {
	case <-d.started:
	case <-ctx.Done():
		return api.Errorf(api.Unavailable, "Daemon is starting up")
	}
	store := d.current.store.Load()
	judge := func(ctx context.Context) error { return mayReset(ctx, store, force) }
	if err := judge(ctx); err != nil {
		return err
	}
	d.log.Warn("this server starts over as a standalone one: an administrator has reset it")
	err := d.inTurn(ctx, "reset", func() error {
		return d.startOver(store, func() error { return judge(d.ctx) })
	})
	if err == nil {
		d.awaitCleared(ctx, func(string) {})
	}
	return err
}

// mayReset returns why the member with this replica must not become a standalone server; nil if it may. It blocks for
// resetCheck at most.
func mayReset(ctx context.Context, store *raftstore.Store, force bool) error {
	if out := store.ShutOutReason(); out != nil && out.Reason == api.MemberCopied {
		return out // if both machines share disks, its pools may be those of the member itself
	}
	removed := store.Excluded() != nil
	view, working := store.Local(), false
	if view.Cluster().Enabled && !removed {
		short, cancel := context.WithTimeout(ctx, resetCheck)
		defer cancel()
		if fresh, err := store.Read(short); err == nil {
			view, working = fresh, true
		}
		removed = store.Excluded() != nil
	}
	return membership.MayReset(view.View, store.ID(), removed, working, force)
}
