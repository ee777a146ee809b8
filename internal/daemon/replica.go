package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/audit"
	"incusd/internal/doctor"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/resources"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// current holds the replica in use. A join replaces the replica, but the services keep their pointer to current and
// do not notice. A call that is under way on the old replica ends with an error.
type current struct {
	store atomic.Pointer[raftstore.Store]
	// audit gives each command its entry for the audit log.
	audit *audit.Recorder
}

func (c *current) get() (*raftstore.Store, error) {
	if s := c.store.Load(); s != nil {
		return s, nil
	}
	return nil, api.Errorf(api.Unavailable, "Daemon is starting up")
}

// ID returns this server's member ID; "" before the store is open.
func (c *current) ID() string {
	if s := c.store.Load(); s != nil {
		return s.ID()
	}
	return ""
}

// nameOf returns the name of the member with that ID, or the ID itself if the member is not known. It takes no lock.
func (c *current) nameOf(id string) string {
	if s := c.store.Load(); s != nil {
		return s.NameOf(id)
	}
	return id
}

func (c *current) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	s, err := c.get()
	if err != nil {
		return state.Result{}, err
	}
	c.audit.Attach(&cmd)
	return s.Propose(ctx, cmd)
}

func (c *current) Read(ctx context.Context) (*raftstore.View, error) {
	s, err := c.get()
	if err != nil {
		return nil, err
	}
	return s.Read(ctx)
}

func (c *current) Basis(ctx context.Context) (*raftstore.View, error) {
	s, err := c.get()
	if err != nil {
		return nil, err
	}
	return s.Basis(ctx)
}

func (c *current) ReadOrStale(ctx context.Context) (*raftstore.View, error) {
	s, err := c.get()
	if err != nil {
		return nil, err
	}
	return s.ReadOrStale(ctx)
}

func (c *current) MoveLeadership(ctx context.Context, to string) (leader string, err error) {
	s, err := c.get()
	if err != nil {
		return "", err
	}
	return s.MoveLeadership(ctx, to)
}

func (c *current) Departed(ctx context.Context, m *state.Member) bool {
	s, err := c.get()
	return err == nil && s.Departed(ctx, m)
}

func (c *current) Probe(ctx context.Context, id string) (time.Duration, error) {
	s, err := c.get()
	if err != nil {
		return 0, err
	}
	return s.Probe(ctx, id)
}

// Local returns the local view; nil before the store is open. The view's watch channels are also closed when the
// replica is replaced.
func (c *current) Local() *raftstore.View {
	for {
		s := c.store.Load()
		if s == nil {
			return nil
		}
		// A view taken after the replacement may have missed the wake-up.
		if view := s.Local(); c.store.Load() == s {
			return view
		}
	}
}

func (c *current) Excluded() *api.Error {
	if s := c.store.Load(); s != nil {
		return s.Excluded()
	}
	return nil
}

// openCurrent opens this server's replica, and makes it at the first start: a standalone server is a cluster of one
// with the same kind of store.
func (d *Daemon) openCurrent() error {
	rep, ok := d.local.Current()
	create := !ok
	if create {
		id := uuid.NewString()
		rep = localstore.Replica{ID: id, Dir: id, ClusterID: uuid.NewString()}
	}
	store, err := d.openReplica(rep, d.knownPeers(), create, true)
	if err != nil {
		return err
	}
	if create {
		// The local store gets the note last. A crash before leaves only a folder that the next start deletes, and
		// there is never a note of a replica that does not exist.
		if err := d.local.SetCurrent(rep); err != nil {
			store.Close()
			return err
		}
	}
	d.endpoint.Attach(store)
	d.current.store.Store(store)
	d.watchFailure(store)
	d.sweepReplicas()
	return d.initCluster(store, rep.ClusterID)
}

func (d *Daemon) openReplica(rep localstore.Replica, peers []raftstore.Peer, create, bootstrap bool) (*raftstore.Store, error) {
	var store *raftstore.Store
	isOpen := make(chan struct{})
	cfg := raftstore.Config{
		Host:        d.host.Latest,
		ID:          rep.ID,
		ClusterID:   rep.ClusterID,
		Dir:         d.replicaDir(rep),
		Create:      create,
		Bootstrap:   bootstrap,
		Certificate: d.own.tls,
		Peers:       peers,
		Removed:     d.notedRemoval(rep.ID),
		CommitHint:  d.local.CommitHint(rep.ID),
		Incarnation: rep.Incarnation,
		Moved:       d.movedPeers(),
		OnFenced: func(reason *api.Error) {
			if d.current.ID() == rep.ID { // and not a replica that a join fills
				d.onFenced(rep.Dir, reason)
			}
		},
		SaveCommitHint: func(index uint64) { d.saveHint(rep.ID, index) },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return d.cfg.Dial(ctx, "tcp", address)
		},
		OnEvents: func(evs []state.Event) { d.publishApplied(rep.ID, evs) },
		OnReady: func(ctx context.Context, id string) error {
			if !opened(ctx, isOpen) {
				return ctx.Err()
			}
			return membership.Ready(ctx, store, store, id)
		},
		OnAnnounce: func(ctx context.Context, id, address string, unseen bool) error {
			if !opened(ctx, isOpen) {
				return ctx.Err()
			}
			return membership.Announced(ctx, store, id, address, unseen, d.cfg.Now())
		},
		OnTransfer: func(ctx context.Context, to string) (string, error) {
			if !opened(ctx, isOpen) {
				return "", ctx.Err()
			}
			return membership.Transfer(ctx, store, d.cfg.Membership, to)
		},
		OnLeader: func(ctx context.Context) {
			if !opened(ctx, isOpen) || store == nil {
				return
			}
			set := d.cfg.Membership
			set.ClockAgrees = d.clockAgrees
			set.MemberWarnings = func(ctx context.Context) []state.Sighting { return doctor.MemberWarnings(ctx, store) }
			membership.NewLeader(store, store, set, d.cfg.Now, d.log).Run(ctx)
		},
		OnWrite:       d.metrics.Wrote,
		OnCommit:      d.metrics.Committed,
		WrapLog:       d.cfg.WrapLog,
		Reach:         d.cfg.Reach,
		Timing:        d.cfg.Timing,
		SnapshotEvery: d.cfg.SnapshotEvery,
		Now:           d.cfg.Now,
		Logger:        d.log,
	}
	if now, ok := d.local.Current(); ok && now == rep {
		cfg.ShutOut = d.shutOutReason()
	}
	if !create && rep.Dir == rep.ID { // otherwise the hint may be about an earlier folder of the same replica
		cfg.Held = cfg.CommitHint
	}
	store, err := raftstore.Open(cfg)
	close(isOpen) // from here on the callbacks can use store
	return store, err
}

// opened waits until raftstore.Open has returned, because it may call the callbacks earlier. It returns false if ctx
// ends first.
func opened(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

func (d *Daemon) saveHint(replica string, index uint64) {
	if err := d.local.SetCommitHint(replica, index); err != nil {
		d.log.Debug("the commit hint was not saved", "err", err)
	}
}

// initCluster makes the first entry of a new store. It also does so if the first start was cut off before that entry.
func (d *Daemon) initCluster(store *raftstore.Store, clusterID string) error {
	if len(store.Servers()) > 1 || store.Local().Cluster().ID != "" || store.ShutOutReason() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.ctx, 30*time.Second)
	defer cancel()
	_, err := raftstore.Propose(ctx, store, state.KindClusterInit, d.cfg.Now(), nil, state.ClusterInit{
		ClusterID: clusterID,
		Member: state.Member{
			ID:             store.ID(),
			Name:           "none",
			Certificate:    trust.EncodePEM(d.own.pair().Cert),
			Fingerprint:    d.own.pair().Fingerprint(),
			Architecture:   resources.Architecture(),
			CommandVersion: state.CommandVersion,
		},
	})
	if err != nil {
		return fmt.Errorf("begin the store: %w", err)
	}
	return nil
}

// watchFailure stops the daemon when its store must stop: a member that cannot write must not seem to work. If the
// store must only rebuild its tables, watchFailure opens it again instead.
func (d *Daemon) watchFailure(store *raftstore.Store) {
	d.wg.Go(func() {
		select {
		case err := <-store.Failed():
			var undone *raftstore.UndoneError
			if errors.As(err, &undone) && d.reopen(store) {
				return
			}
			d.fail(err)
			go d.Stop(context.Background())
		case <-d.ctx.Done():
		}
	})
}

// reopen opens the replica in use again. It returns false if the caller must stop the daemon instead. Meanwhile
// requests are refused as unavailable.
func (d *Daemon) reopen(store *raftstore.Store) bool {
	end, err := d.joiner.Begin()
	if err != nil {
		return false
	}
	defer end()
	rep, ok := d.local.Current()
	if !ok || d.current.store.Load() != store || d.stopping.Load() {
		return false
	}
	d.endpoint.Detach(store)
	if err := store.Close(); err != nil {
		d.log.Warn("close the replica that is opened again", "err", err)
	}
	if err := d.useReplica(rep); err == nil {
		d.log.Warn("this member follows its cluster again, without what was taken back")
	}
	return true // useReplica ends the daemon when it fails
}

func (d *Daemon) replicaDir(rep localstore.Replica) string {
	return filepath.Join(d.cfg.Paths.replicas(), rep.Dir)
}

// knownPeers returns the members as this server last knew them.
func (d *Daemon) knownPeers() []raftstore.Peer {
	return storePeers(d.local.Peers(), d.log)
}

// movedPeers returns the members for which an administrator has noted another address.
func (d *Daemon) movedPeers() map[string]raftstore.Move {
	out := make(map[string]raftstore.Move)
	for id, m := range d.local.Moved() {
		out[id] = raftstore.Move(m)
	}
	return out
}

func storePeers(peers []localstore.Peer, log *slog.Logger) []raftstore.Peer {
	out := make([]raftstore.Peer, 0, len(peers))
	for _, p := range peers {
		cert, err := trust.ParseCertificate(p.Certificate)
		if err != nil {
			log.Warn("a known member's certificate cannot be read", "member", p.Name, "err", err)
			continue
		}
		out = append(out, raftstore.Peer{ID: p.ID, Address: p.Address, Fingerprint: trust.Fingerprint(cert)})
	}
	return out
}

// sweepReplicas removes the folders of replicas that are neither in use nor being filled by a join.
func (d *Daemon) sweepReplicas() {
	keep := map[string]bool{}
	if rep, ok := d.local.Current(); ok {
		keep[rep.Dir] = true
	}
	if rec, ok := d.local.Join(); ok {
		keep[rec.Replica.Dir] = true
	}
	entries, err := os.ReadDir(d.cfg.Paths.replicas())
	if err != nil {
		d.log.Warn("look for left-over replicas", "err", err)
		return
	}
	for _, e := range entries {
		if !keep[e.Name()] {
			d.removeReplica(e.Name())
		}
	}
}

func (d *Daemon) removeReplica(dir string) {
	if dir == "" || dir != filepath.Base(dir) {
		return
	}
	if err := os.RemoveAll(filepath.Join(d.cfg.Paths.replicas(), dir)); err != nil {
		d.log.Warn("remove a replica that is no longer used", "dir", dir, "err", err)
	}
}
