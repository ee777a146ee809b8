package entities

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// cleanupTimeout limits the wait for the removal of a former cluster's entities. A join reports those that remain and
// conflict with its own.
const cleanupTimeout = 15 * time.Second

// Inventory tells a joining server which pools and networks it must create.
type Inventory struct{}

// MemberConfig calls the function of that name.
func (Inventory) MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey {
	return MemberConfig(view, memberID)
}

// JoinEntities calls the function of that name.
func (Inventory) JoinEntities(view *raftstore.View, replaced string) []api.JoinEntity {
	return JoinEntities(view, replaced)
}

// A Builder creates the pools and networks of the cluster that this server is joining, and has the applier remove those
// of clusters that it has left.
type Builder struct {
	applier *Applier
	joining atomic.Pointer[string] // the ID of the cluster being joined
}

// NewBuilder returns a Builder that works on the applier's machine.
func NewBuilder(applier *Applier) *Builder { return &Builder{applier: applier} }

// ClusterID returns the ID of the cluster that owns new networks: the one being joined, or else the current one. It
// returns "" before the store is open.
func (b *Builder) ClusterID() string {
	if id := b.joining.Load(); id != nil && *id != "" {
		return *id
	}
	if view := b.applier.store.Local(); view != nil {
		return view.Cluster().ID
	}
	return ""
}

// Check returns the problems that Make would have; see Machine.CheckJoin.
func (b *Builder) Check(ctx context.Context, report *api.JoinReport, values []api.ClusterMemberConfigKey) []api.Error {
	b.joining.Store(&report.ClusterID)
	return b.applier.machine.CheckJoin(ctx, report.Entities, values)
}

// Make creates the entities in view for the joining replica; see Machine.CreateForJoin.
func (b *Builder) Make(ctx context.Context, rec *localstore.JoinRecord, view *raftstore.View, values []api.ClusterMemberConfigKey) (map[string]state.EntityMember, error) {
	b.joining.Store(&rec.Replica.ClusterID)
	return b.applier.machine.CreateForJoin(ctx, rec.Replica.ID, view, values)
}

// Abandon removes the entities that were created for the replica of a failed join. The applier retries after an error.
func (b *Builder) Abandon(ctx context.Context, replicaID string) error {
	return b.applier.machine.Abandon(ctx, replicaID)
}

// JoinEnded must be called after every join, whatever its outcome.
func (b *Builder) JoinEnded() {
	b.joining.Store(nil)
	b.applier.Kick()
}

// ReplicaSwapped must be called when another replica is in use.
func (b *Builder) ReplicaSwapped() { b.applier.Kick() }

// AwaitCleanup waits, for cleanupTimeout at most, until the entities of former clusters are removed. The next cluster
// may use the same names.
func (b *Builder) AwaitCleanup(ctx context.Context, progress func(string)) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	for first := true; b.hasOrphans(); first = false {
		if first {
			progress("Removing what this server had in its former cluster")
			b.applier.Kick()
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			b.applier.log.Warn("pools or networks of the former cluster are not removed yet")
			return
		}
	}
}

func (b *Builder) hasOrphans() bool {
	owners := b.applier.owners()
	return slices.ContainsFunc(b.applier.machine.cfg.Records.Made(), func(n localstore.Made) bool { return !slices.Contains(owners, n.Owner) })
}
