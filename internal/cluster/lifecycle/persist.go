package lifecycle

import (
	"context"
	"maps"
	"slices"

	"incusd/internal/controller"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
)

// PersistMembers keeps the state that the server needs to start without a quorum in the local store: the cluster's
// incarnation, and the members' addresses and certificates. It also exports the cluster's key pair, and calls onChange
// first whenever the members may have changed. It returns when the context given to New ends.
func (l *Lifecycle) PersistMembers(onChange func()) {
	controller.Loop{Watch: controller.Members}.Run(l.ctx, l.cfg.Env, func(_ context.Context, pass *controller.Pass) error {
		onChange()
		l.persist(pass.View)
		return nil
	})
}

func (l *Lifecycle) persist(view *raftstore.View) {
	l.cfg.Keys.ExportCluster()
	if err := l.local.SetIncarnation(view.Cluster().Incarnation); err != nil {
		l.log.Error("cannot save the cluster's incarnation", "err", err)
	}
	l.pruneMoves(view)
	// Until the database has caught up, it may lack members that are already saved.
	if !view.Cluster().Enabled || !l.current.Store().Synced() {
		return
	}
	peers := peersOf(view)
	if slices.Equal(peers, l.local.Peers()) {
		return
	}
	if err := l.local.SetPeers(peers); err != nil {
		l.log.Error("cannot save the member list", "err", err)
	}
}

// pruneMoves deletes an administrator's address overrides once the replicated state has superseded them.
func (l *Lifecycle) pruneMoves(view *raftstore.View) {
	moved := l.local.Moved()
	before := len(moved)
	maps.DeleteFunc(moved, func(id string, m localstore.Move) bool { return raftstore.Move(m).Spent(view.View, id) })
	if len(moved) == before {
		return
	}
	if err := l.local.SetMoved(moved, nil); err != nil {
		l.log.Error("cannot delete an obsolete address override", "err", err)
	}
}

func peersOf(view *raftstore.View) []localstore.Peer {
	members := view.Members()
	peers := make([]localstore.Peer, len(members))
	for i, m := range members {
		peers[i] = localstore.Peer{ID: m.ID, Name: m.Name, Address: m.Address, Certificate: m.Certificate, Voter: view.IsVoter(m.ID)}
	}
	return peers
}
