package entities

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// cleanupTimeout limits the wait for the removal of a former cluster's entities while a removal keeps failing.
const cleanupTimeout = 15 * time.Second

// Inventory tells a joining server which pools and networks it must create.
type Inventory struct{}

// MemberConfig calls the function of that name.
func (Inventory) MemberConfig(view *raftstore.View, memberID string) []api.ClusterMemberConfigKey {
	return MemberConfig(view, memberID)
}

// JoinEntities calls the function of that name.
func (Inventory) JoinEntities(view *raftstore.View, name, replaced string) []api.JoinEntity {
	return JoinEntities(view, name, replaced)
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
	return b.applier.env.Store.Local().Cluster().ID
}

// Check returns the problems that Make would have; see Machine.CheckJoin.
func (b *Builder) Check(ctx context.Context, report *api.JoinReport, req api.ClusterPut, kept []api.JoinKept) []api.Error {
	b.joining.Store(&report.ClusterID)
	if report.Witness {
		return misplacedOnWitness(req.MemberConfig)
	}
	return b.applier.machine.CheckJoin(ctx, report.Entities, joinOptions(req, report.Replacement, kept))
}

// Make creates the entities in view for the joining database; see Machine.CreateForJoin.
func (b *Builder) Make(
	ctx context.Context, rec *localstore.JoinRecord, view *raftstore.View, req api.ClusterPut, kept []api.JoinKept,
) (map[string]state.EntityMember, error) {
	b.joining.Store(&rec.Replica.ClusterID)
	if view.IsWitness(rec.Replica.ID) {
		return nil, nil
	}
	replacement := false
	if self, ok := view.Member(rec.Replica.ID); ok {
		token, ok := view.Token(self.Token)
		replacement = ok && token.IsReplacement()
	}
	return b.applier.machine.CreateForJoin(ctx, rec.Replica.ID, view, joinOptions(req, replacement, kept))
}

func joinOptions(req api.ClusterPut, replacement bool, kept []api.JoinKept) JoinOptions {
	return JoinOptions{
		Values: req.MemberConfig, Replacement: replacement, DiscardMissing: req.DiscardMissing, Name: req.ServerName,
		Address: req.ServerAddress, Kept: kept,
	}
}

// SetFates records the fate of each entity on this host. It must be called before the database is replaced.
func (b *Builder) SetFates(fate func(localstore.Resource) localstore.Retention) error {
	for _, n := range b.applier.machine.cfg.Records.Resources() {
		if _, err := b.applier.machine.setFate(n, fate(n)); err != nil {
			return err
		}
	}
	return nil
}

// Adopt transfers the entities that view has for the member self to that member, so that they stay usable when its
// database is put in use. The applier adopts those that a stale view lacks.
func (b *Builder) Adopt(view *raftstore.View, self string) error {
	for _, n := range b.applier.machine.cfg.Records.Resources() {
		row, ok := view.Entity(n.ID)
		if !ok || !isAdoptable(n) {
			continue
		}
		if part, mine := row.Members[self]; mine && !row.Deleting {
			if err := b.applier.machine.adopt(goalOf(row, part, self)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Abandon removes the entities that were created for the database of a failed join. The applier retries after an error.
func (b *Builder) Abandon(ctx context.Context, replicaID string) error {
	return b.applier.machine.Abandon(ctx, replicaID)
}

// JoinEnded must be called after every join, whatever its outcome.
func (b *Builder) JoinEnded() {
	b.joining.Store(nil)
	b.applier.Kick()
}

// MissingNetworks describes the networks that this new member cannot use. It first waits, for cleanupTimeout at most, until the
// applier has attempted those that had to wait for the removal of the server's own.
func (b *Builder) MissingNetworks(ctx context.Context) (problems []string) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	store := b.applier.env.Store
	isUntried := func(e *state.Entity) bool {
		part := e.Members[store.ID()]
		return part.Status == state.EntityPending && isLeftByJoin(e, part)
	}
	for slices.ContainsFunc(store.Local().Entities(state.EntityNetwork), isUntried) && wait.Sleep(ctx, 20*time.Millisecond) {
	}
	for _, e := range store.Local().Entities(state.EntityNetwork) {
		if part := e.Members[store.ID()]; part.Status == state.EntityUnavailable {
			problems = append(problems, fmt.Sprintf("Network %q is unavailable on this member, which gets no container on it: %s. "+
				"The network starts by itself when that is fixed", e.Name, part.Reason))
		}
	}
	return problems
}

// DatabaseSwapped must be called when another database is in use.
func (b *Builder) DatabaseSwapped() { b.applier.Kick() }

// AwaitCleanup waits until the entities of former databases are removed or kept. It fails with the cause if a removal
// still fails after cleanupTimeout; the applier keeps retrying.
func (b *Builder) AwaitCleanup(ctx context.Context, progress func(string)) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	begun := time.Now()
	for first := true; ; first = false {
		left := b.awaitingRemoval()
		if len(left) == 0 {
			return nil
		}
		if first {
			progress("Removing the storage pools and networks of the former cluster")
			b.applier.Kick()
		}
		for _, n := range left {
			if cause, failing := b.applier.failures.Load(n.ID); failing && time.Since(begun) > cleanupTimeout {
				return api.Errorf(api.InUse, "Cannot delete %s %q: %v", kindText(n.Kind), n.Name, cause)
			}
		}
		if !wait.Sleep(ctx, 20*time.Millisecond) {
			return api.Errorf(api.Timeout, "The deletion of %s %q is still in progress", kindText(left[0].Kind), left[0].Name)
		}
	}
}

func (b *Builder) awaitingRemoval() []localstore.Resource {
	owners := b.applier.owners()
	return slices.DeleteFunc(b.applier.machine.cfg.Records.Resources(), func(n localstore.Resource) bool {
		return slices.Contains(owners, n.Owner) || n.Retention == localstore.RetentionKeep
	})
}
