package lifecycle

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// initTimeout limits the first entry of a new database.
const initTimeout = 30 * time.Second

// Open opens the database that the local store names. At the first start it creates that of a standalone server.
func (l *Lifecycle) Open() error {
	rep, ok := l.local.Current()
	create := !ok
	if create {
		rep = newStandalone()
	}
	store, err := l.openStore(rep, l.raftPeers(l.local.Peers()), create, true)
	if err != nil {
		return err
	}
	if create {
		// The record is written last, so it never names a missing database. A crash leaves only a directory to sweep.
		if err := l.local.SetCurrent(rep); err != nil {
			store.Close()
			return err
		}
	}
	l.cfg.Endpoint.Attach(store)
	l.current.store.Store(store)
	l.current.notifySwap()
	l.watchFailure(store)
	l.sweep()
	if err := l.cfg.Importer.Restore(l.ctx); err != nil {
		return err
	}
	return l.initCluster(store, rep.ClusterID)
}

// newStandalone returns the record of a new database in a new cluster.
func newStandalone() localstore.Replica {
	id := uuid.NewString()
	return localstore.Replica{ID: id, Dir: id, ClusterID: uuid.NewString()}
}

func (l *Lifecycle) openStore(rep localstore.Replica, peers []raftstore.Peer, create, bootstrap bool) (*raftstore.Store, error) {
	cfg := l.storeConfig(rep)
	cfg.Peers, cfg.Create, cfg.Bootstrap = peers, create, bootstrap
	if !create && rep.Dir == rep.ID { // otherwise the hint may be about an earlier directory of the same database
		cfg.SyncedIndex = cfg.CommitHint
	}

	// raftstore.Open may call these callbacks before it returns the store that they need.
	var store *raftstore.Store
	returned := make(chan struct{})
	awaitStore := func(ctx context.Context) error {
		select {
		case <-returned:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	cfg.OnReady = func(ctx context.Context, id string) error {
		if err := awaitStore(ctx); err != nil {
			return err
		}
		return membership.Ready(ctx, store, store, id)
	}
	cfg.OnAnnounce = func(ctx context.Context, id, address string, unseen bool) error {
		if err := awaitStore(ctx); err != nil {
			return err
		}
		return membership.Announced(ctx, store, id, address, unseen, l.cfg.Now())
	}
	cfg.OnTransfer = func(ctx context.Context, to string) (string, error) {
		if err := awaitStore(ctx); err != nil {
			return "", err
		}
		return membership.Transfer(ctx, store, l.cfg.Membership, to)
	}
	cfg.OnLeader = func(ctx context.Context) {
		if awaitStore(ctx) == nil && store != nil {
			l.cfg.OnLeader(ctx, store)
		}
	}
	store, err := raftstore.Open(cfg)
	close(returned)
	return store, err
}

// storeConfig returns the configuration of a database, with the state that the local store has for it.
func (l *Lifecycle) storeConfig(rep localstore.Replica) raftstore.Config {
	cfg := l.cfg.Template
	cfg.ID = rep.ID
	cfg.ClusterID = rep.ClusterID
	cfg.Incarnation = rep.Incarnation
	cfg.Dir = l.dir(rep)
	cfg.Certificate, cfg.Dial = l.cfg.Keys.ServerTLS, l.dialTCP
	cfg.Now, cfg.Logger, cfg.Reach = l.cfg.Now, l.log, l.cfg.Failpoint

	cfg.Removed = l.savedRemoval(rep.ID)
	if current, ok := l.local.Current(); ok && current == rep {
		cfg.FenceReason = l.savedExclusion()
	}
	cfg.Moved = collect.MapValues(l.local.Moved(), func(m localstore.Move) raftstore.Move { return raftstore.Move(m) })
	cfg.CommitHint = l.local.CommitHint(rep.ID)
	cfg.SaveCommitHint = func(index uint64) { l.saveCommitHint(rep.ID, index) }
	cfg.SyncCommitHint = func(index uint64) {
		l.saveCommitHint(rep.ID, index)
		if err := l.local.SyncCommitHints(); err != nil {
			l.log.Debug("cannot sync the commit hint", "err", err)
		}
	}

	// A database that a join is still filling does not speak for this server, and its events are history.
	inUse := func() bool { return l.current.ID() == rep.ID }
	cfg.OnFenced = func(reason *api.Error) {
		if inUse() {
			l.onFenced(rep.Dir, reason)
		}
	}
	cfg.OnEvents = func(events []state.Event) {
		if inUse() {
			for _, e := range events {
				l.cfg.OnEvent(e)
			}
		}
	}
	return cfg
}

func (l *Lifecycle) dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return l.cfg.Dial(ctx, "tcp", address)
}

// raftPeers converts saved peers. It skips those with an invalid certificate.
func (l *Lifecycle) raftPeers(peers []localstore.Peer) []raftstore.Peer {
	out := make([]raftstore.Peer, 0, len(peers))
	for _, p := range peers {
		cert, err := trust.ParseCertificate(p.Certificate)
		if err != nil {
			l.log.Warn("cannot parse the saved certificate of a member", "member", p.Name, "err", err)
			continue
		}
		out = append(out, raftstore.Peer{ID: p.ID, Address: p.Address, Fingerprint: trust.Fingerprint(cert)})
	}
	return out
}

func (l *Lifecycle) saveCommitHint(databaseID string, index uint64) {
	if err := l.local.SetCommitHint(databaseID, index); err != nil {
		l.log.Debug("cannot save the commit hint", "err", err)
	}
}

// initCluster proposes the first entry of a standalone database that lacks it, also after an interrupted first start.
func (l *Lifecycle) initCluster(store *raftstore.Store, clusterID string) error {
	if len(store.Servers()) > 1 || store.Local().Cluster().ID != "" || store.FenceReason() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(l.ctx, initTimeout)
	defer cancel()
	self := l.memberRow(store.ID())
	self.Name = state.Standalone
	if _, err := raftstore.Propose(ctx, store, state.KindClusterInit, l.cfg.Now(), nil, state.ClusterInit{ClusterID: clusterID, Member: self}); err != nil {
		return fmt.Errorf("initialize the store: %w", err)
	}
	return nil
}

// memberRow returns a member row for this server, without a name and an address.
func (l *Lifecycle) memberRow(id string) state.Member {
	pair := l.cfg.Keys.Server()
	return state.Member{
		ID: id, Certificate: trust.EncodePEM(pair.Cert), Fingerprint: pair.Fingerprint(),
		Architecture: l.cfg.Architecture, CommandVersion: state.CommandVersion,
	}
}

func (l *Lifecycle) closeStore(store *raftstore.Store) error {
	l.cfg.Endpoint.Detach(store)
	return store.Close()
}

func (l *Lifecycle) dir(rep localstore.Replica) string { return filepath.Join(l.cfg.Dir, rep.Dir) }

// sweep removes the directories of databases that are neither in use nor being filled by a join.
func (l *Lifecycle) sweep() {
	keep := map[string]bool{}
	if rep, ok := l.local.Current(); ok {
		keep[rep.Dir] = true
	}
	if rec, ok := l.local.Join(); ok {
		keep[rec.Replica.Dir] = true
	}
	entries, err := os.ReadDir(l.cfg.Dir)
	if err != nil {
		l.log.Warn("cannot list the database directories", "err", err)
		return
	}
	for _, e := range entries {
		if !keep[e.Name()] {
			l.removeDir(e.Name())
		}
	}
}

func (l *Lifecycle) removeDir(name string) {
	if name == "" || name != filepath.Base(name) {
		return
	}
	if err := os.RemoveAll(filepath.Join(l.cfg.Dir, name)); err != nil {
		l.log.Warn("cannot remove an unused database", "dir", name, "err", err)
	}
}
