package lifecycle

import (
	"context"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/cluster/recovery"
	"incusd/internal/state"
)

// raftRemovalTimeout limits RemoveRaftNode.
const raftRemovalTimeout = 5 * time.Second

// Database describes the local database, without contacting other members.
func (l *Lifecycle) Database() (api.ClusterDatabase, error) {
	store, err := l.current.get()
	if err != nil {
		return api.ClusterDatabase{}, err
	}
	return recovery.Describe(store.Local().View, store.LastIndex(), l.local.Moved()), nil
}

// Backup writes a linearizable snapshot of the replicated state to w.
func (l *Lifecycle) Backup(ctx context.Context, w io.Writer) error {
	view, err := l.current.Read(ctx)
	if err != nil {
		return err
	}
	return recovery.WriteBackup(w, view.View, l.cfg.Now().UTC())
}

// RemoveRaftNode waits until the leader has removed a server from the Raft configuration, as it does with every server
// that has no member row. It fails with api.InUse for a member, and with api.NotFound for an unknown server.
func (l *Lifecycle) RemoveRaftNode(ctx context.Context, address string) error {
	store, err := l.current.get()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, raftRemovalTimeout)
	defer cancel()
	view, err := store.Read(ctx)
	if err != nil {
		return err
	}
	for _, m := range view.Members() {
		if m.Address == address || m.ID == address {
			return api.Errorf(api.InUse, "The Raft node with address %q is the member %q", address, m.Name).
				WithHint("it is not a stale entry; to remove the member: incus cluster remove %s", m.Name)
		}
	}
	inRaft := func() bool {
		return slices.ContainsFunc(store.Servers(), func(s state.Server) bool { return s.ID == address })
	}
	if !inRaft() {
		return api.Errorf(api.NotFound, "No raft node with address %q", address).
			WithHint("a Raft node is named by its ID; incusd cluster show lists the members")
	}
	for inRaft() {
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			return api.Errorf(api.Timeout, "The leader has not removed the Raft node %q yet", address)
		}
	}
	return nil
}
