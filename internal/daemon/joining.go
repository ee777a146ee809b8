package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/join"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// bootstrap makes this server the first member of a cluster. No join may be under way or unsettled: the replica of
// that join could replace the one that bootstrap works on.
func (d *Daemon) bootstrap(ctx context.Context, name string, requestor *api.EventRequestor, progress func(string)) error {
	d.awaitStartOver(ctx)
	end, err := d.joiner.BeginSettled(ctx)
	if err != nil {
		return err
	}
	defer end()
	d.settings.Lock()
	defer d.settings.Unlock()
	progress("Forming the cluster")
	address, err := config.FormingAddress(d.local.Config())
	if err != nil {
		return err
	}
	undo, err := d.settings.SetLocal(map[string]string{config.ClusterAddress: address})
	if err != nil {
		return err
	}
	err = membership.Bootstrap(ctx, d.current, name, address, d.cfg.Now, requestor)
	if err != nil && !errors.Is(err, api.OutcomeUnknown) {
		if undoErr := undo(); undoErr != nil {
			d.log.Error("go back to the former address", "key", config.ClusterAddress, "err", undoErr)
		}
	}
	return d.written(err)
}

// join makes this server a member of an existing cluster. First it finishes what a crash, a reset or a removal has
// left to do here. If the same join was cut off before and has succeeded, this one succeeds, too.
func (d *Daemon) join(ctx context.Context, req api.ClusterPut, requestor *api.EventRequestor, progress func(string)) error {
	d.awaitStartOver(ctx)
	if store := d.current.store.Load(); store.Local().Cluster().Enabled {
		if r, removed := store.Removal(); removed {
			return r.Refusal()
		}
		return api.AlreadyClustered
	}
	req.ServerAddress = config.CanonicalAddress(req.ServerAddress, config.DefaultPort)
	if req.ClusterAddress != "" {
		req.ClusterAddress = config.CanonicalAddress(req.ClusterAddress, config.DefaultPort)
	}
	err := d.joinSettled(ctx, req, requestor, progress)
	if err != nil && !errors.Is(err, api.JoinRunning) {
		d.settleJoin()
	}
	return err
}

func (d *Daemon) joinSettled(ctx context.Context, req api.ClusterPut, requestor *api.EventRequestor, progress func(string)) error {
	end, err := d.joiner.BeginSettled(ctx)
	if err != nil {
		return err
	}
	defer end()
	view := d.current.Local()
	if view.Cluster().Enabled {
		return alreadyJoined(view, d.current.ID(), req.ClusterToken)
	}
	if all := view.InstancesOn(d.current.ID()); len(all) > 0 { // the cluster would not have them
		return api.Errorf(api.InUse, "This server has instances, and cannot take them into a cluster: %s", namesOf(all)).
			WithHint("delete them first, or make this server the first of a cluster: incus cluster enable NAME")
	}
	d.awaitCleared(ctx, progress)
	if own := d.own.pair(); own.Generated() && trust.RenewalDue(own.Cert, d.cfg.Now()) {
		if err := d.newKey(ctx); err != nil { // if the certificate is a problem, the cluster says so
			d.log.Warn("this server's certificate is out of its dates and was not renewed", "err", err)
		}
	}
	defer d.building.done()
	return d.joiner.Join(ctx, req, requestor, progress)
}

func namesOf(all []*state.Instance) string {
	var names []string
	for _, i := range all {
		names = append(names, i.Name)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// alreadyJoined judges a join that finds this server a member already. That is a success if the server became a
// member with the same token.
func alreadyJoined(view *raftstore.View, id, token string) error {
	text, err := api.ParseJoinToken(token)
	if err != nil {
		return api.AlreadyClustered
	}
	if self, ok := view.Member(id); !ok || self.Token != tokens.Hash(text.Secret) {
		return api.AlreadyClustered
	}
	return nil
}

// settleJoin settles a join that was cut off, if there is one. It does so in the background.
func (d *Daemon) settleJoin() {
	d.joins.Go(func() {
		d.joiner.Resume(d.ctx)
		d.building.done()
	})
}

// holdAddress listens on a joining server's address until the join has ended. By then the address is configured, or
// not needed any more.
func (d *Daemon) holdAddress(address string) (func(), error) {
	release, err := d.https.Hold(address)
	if err != nil {
		return nil, err
	}
	return func() {
		release()
		if err := d.listen(); err != nil {
			d.log.Error("listen after a join", "err", err)
		}
	}, nil
}

// openJoining opens the replica that a join fills, beside the one in use. It creates the replica only if this server
// has not asked to become a member yet: after that the replica may have voted, and a second one must not be made.
func (d *Daemon) openJoining(rec *localstore.JoinRecord) (join.Replica, error) {
	store, err := d.openReplica(rec.Replica, storePeers(rec.Peers, d.log), !rec.Activating, false)
	if err != nil {
		return nil, err
	}
	d.endpoint.Attach(store)
	return &joining{store, d}, nil
}

// joining is a replica that is not in use yet. Closing it also ends its connections.
type joining struct {
	*raftstore.Store
	daemon *Daemon
}

func (j *joining) Close() error {
	j.daemon.endpoint.Detach(j.Store)
	return j.Store.Close()
}

// discard deletes the replica of a join that failed, and the pools and networks that were made for it. If some of
// these cannot be removed, the applier tries again.
func (d *Daemon) discard(rep localstore.Replica) error {
	if err := d.machine.Abandon(context.WithoutCancel(d.ctx), rep.ID); err != nil {
		d.log.Warn("what a join had made was not removed; it is tried again", "err", err)
	}
	d.removeReplica(rep.Dir)
	return nil
}

// adopt puts the filled replica in use. One transaction of the local store makes the change. After a crash before it,
// the next start settles the join. After a crash behind it, the next start finds the new replica in use. The old data
// are deleted last.
func (d *Daemon) adopt(rec *localstore.JoinRecord, r join.Replica) error {
	d.settings.Lock() // joinedAddresses depends on the local keys
	defer d.settings.Unlock()
	next, ok := r.(*joining)
	if !ok {
		return errors.New("not a replica of this daemon")
	}
	if d.current.Local().Cluster().Enabled {
		return api.Errorf(api.AlreadyClustered, "This server has become a member of another cluster, whose data a join would drop")
	}
	if err := d.local.SetConfig(d.joinedAddresses(rec.Address)); err != nil {
		return err
	}
	if err := d.local.SetPeers(rec.Peers); err != nil {
		return err
	}
	d.noteCommitted(next.Store)
	if _, err := d.local.FinishJoin(); err != nil {
		return err
	}
	d.reachPoint(join.PointFinished)
	d.use(next.Store)
	d.log.Info("joined the cluster", "name", rec.Name, "address", rec.Address)
	return nil
}

// use replaces the open replica by next, which the local store already names, and deletes the old one.
func (d *Daemon) use(next *raftstore.Store) {
	old := d.current.store.Swap(next)
	d.applier.Kick()
	old.WakeWatchers()
	d.watchFailure(next)
	d.announceSwap()
	if err := d.listen(); err != nil {
		d.log.Error("listen with the new replica", "err", err)
	}
	if err := saveClusterFiles(d.cfg.Paths, d.network); err != nil {
		d.log.Error("write the cluster certificate's files", "err", err)
	}
	d.endpoint.Detach(old)
	if err := old.Close(); err != nil {
		d.log.Warn("close the old replica", "err", err)
	}
	d.sweepReplicas()
}

// noteCommitted saves the commit hint at once. If the new member is killed soon after its join and comes back without
// a quorum, it must know that it is a member.
func (d *Daemon) noteCommitted(store *raftstore.Store) {
	ctx, cancel := context.WithTimeout(d.ctx, time.Second)
	defer cancel()
	if _, err := store.Read(ctx); err != nil {
		d.log.Debug("the new replica is not up to date", "err", err)
	}
	d.saveHint(store.ID(), store.Applied())
}

// reach calls Config.Reach at a named step. It returns an error if the test wants this server to end there.
func (d *Daemon) reach(point string) error {
	if d.cfg.Reach == nil {
		return nil
	}
	return d.cfg.Reach(point)
}

// reachPoint is reach for a step that cannot be stopped any more.
func (d *Daemon) reachPoint(point string) {
	if err := d.reach(point); err != nil {
		d.log.Debug("stopped at a point", "point", point, "err", err)
	}
}

// joinedAddresses returns the changes of the local keys of a server that has joined under address.
func (d *Daemon) joinedAddresses(address string) map[string]string {
	set := map[string]string{config.ClusterAddress: address}
	if d.local.Config()[config.CoreAddress] == "" {
		set[config.CoreAddress] = address
	}
	return set
}

func (d *Daemon) announceSwap() {
	d.swapMu.Lock()
	close(d.swapped)
	d.swapped = make(chan struct{})
	d.swapMu.Unlock()
	d.instances.Look() // it watches the old replica
}

func (d *Daemon) swap() <-chan struct{} {
	d.swapMu.Lock()
	defer d.swapMu.Unlock()
	return d.swapped
}
