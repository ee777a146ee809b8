package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/internal/wait"
)

const (
	// upkeepTick is the delay after which Maintain notices a new pool or an incomplete deletion.
	upkeepTick = 10 * time.Second
	// upkeepRetry is the time between two attempts to destroy the same deleted volumes.
	upkeepRetry = time.Minute
	// upkeepInterval is the time between two examinations of a pool that has nothing left to destroy.
	upkeepInterval = time.Hour
)

// A ProblemKind classifies a Problem.
type ProblemKind int

const (
	// CleanupFailed means that deleted volumes still take space.
	CleanupFailed ProblemKind = iota
	// UnsafeEncryption means that sending an encrypted volume can corrupt its ZFS snapshots.
	UnsafeEncryption
)

// A Problem is a condition of a usable pool that an administrator should fix.
type Problem struct {
	Kind          ProblemKind
	PoolID        string
	Cause, Remedy string
}

// upkeep has the results of Maintain. The zero value is ready to use.
type upkeep struct {
	mu       sync.Mutex
	due      map[string]time.Time // by pool ID; a missing pool is due at once
	problems map[string][]Problem // by pool ID
}

// schedule makes the next pass examine a pool.
func (u *upkeep) schedule(p Pool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.due, p.ID)
}

// begin reports whether a pool is due, and if so postpones it by upkeepInterval.
func (u *upkeep) begin(p Pool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Now().Before(u.due[p.ID]) {
		return false
	}
	if u.due == nil {
		u.due, u.problems = map[string]time.Time{}, map[string][]Problem{}
	}
	u.due[p.ID] = time.Now().Add(upkeepInterval)
	return true
}

// finish records the problems of a pool. retry brings its next examination forward.
func (u *upkeep) finish(p Pool, problems []Problem, retry bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.problems[p.ID] = problems
	if _, postponed := u.due[p.ID]; postponed && retry {
		u.due[p.ID] = time.Now().Add(upkeepRetry)
	}
}

// forgetOthers drops the results of the pools that no longer exist.
func (u *upkeep) forgetOthers(pools []Pool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id := range u.problems {
		if !slices.ContainsFunc(pools, func(p Pool) bool { return p.ID == id }) {
			delete(u.problems, id)
			delete(u.due, id)
		}
	}
}

// Problems returns what Maintain has found, ordered by pool ID. It does not block.
func (m *Manager) Problems() (all []Problem) {
	m.upkeep.mu.Lock()
	defer m.upkeep.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.upkeep.problems)) {
		all = append(all, m.upkeep.problems[id]...)
	}
	return all
}

// Maintain examines the pools that pools returns, until ctx ends. On ZFS it destroys what failed or interrupted deletions and
// rounds have left. On btrfs it distributes the quotas of volumes over their nested subvolumes.
func (m *Manager) Maintain(ctx context.Context, pools func() []Pool) {
	for wait.Sleep(ctx, upkeepTick) {
		m.maintainDue(ctx, pools())
	}
}

func (m *Manager) maintainDue(ctx context.Context, pools []Pool) {
	m.upkeep.forgetOthers(pools)
	for _, p := range pools {
		if d, isBtrfs := m.drivers[p.Driver].(*btrfsDriver); isBtrfs {
			m.maintainBtrfs(ctx, d, p)
		}
		d, isZFS := m.drivers[p.Driver].(*zfsDriver)
		if !isZFS || !m.upkeep.begin(p) {
			continue
		}
		var problems []Problem
		err := m.usePool(ctx, p, func(driver) (err error) {
			problems, err = m.examine(ctx, d, p)
			return err
		})
		// An unavailable pool has its own warning.
		m.upkeep.finish(p, problems, err != nil)
	}
}

func (m *Manager) maintainBtrfs(ctx context.Context, d *btrfsDriver, p Pool) {
	var err error
	_ = m.usePool(ctx, p, func(driver) error { // an unavailable pool has its own warning
		err = m.maintainQuotas(ctx, d, p)
		return nil
	})
	if err != nil && m.upkeep.begin(p) { // which limits the rate of the messages
		m.cfg.Log.Warn("applying quotas to nested subvolumes failed; retrying", "pool", p.Name, "err", err)
		m.upkeep.finish(p, nil, false)
	}
}

// examine sweeps a pool and returns its problems. It fails if it should be repeated soon.
func (m *Manager) examine(ctx context.Context, d *zfsDriver, p Pool) (problems []Problem, err error) {
	uncloned, sweepErr := d.Sweep(ctx, p)
	if sweepErr != nil {
		first, _, _ := strings.Cut(sweepErr.Error(), "\n")
		problems = append(problems, Problem{
			Kind: CleanupFailed, PoolID: p.ID,
			Cause:  fmt.Sprintf("deleted volumes still take space in the storage pool %q: %s", p.Name, first),
			Remedy: "release any hold (zfs holds, zfs release); the deletion is retried every minute",
		})
	}
	for _, snapshot := range uncloned {
		m.sweepCapture(ctx, d, p, snapshot)
	}
	version, err := d.unsafeEncryption(ctx, p)
	if version != "" {
		problems = append(problems, Problem{
			Kind: UnsafeEncryption, PoolID: p.ID,
			Cause: fmt.Sprintf("the storage pool %q is encrypted, and with the ZFS module %s copies, moves and replication "+
				"can corrupt its snapshots", p.Name, version),
			Remedy: "upgrade to ZFS 2.2.8, 2.3.3 or later and reboot, unless your distribution has backported the fix of OpenZFS issue 12014",
		})
	}
	return problems, errors.Join(sweepErr, err)
}

// sweepCapture destroys a ZFS snapshot without clones if a crash has left it of a checkpoint or a temporary volume. No later
// request names those.
func (m *Manager) sweepCapture(ctx context.Context, d *zfsDriver, p Pool, snapshot string) {
	_, id, _ := strings.Cut(snapshot, copySnapshot(SnapshotVolume("")))
	_, inUse := m.temporary.Load(id)
	var err error
	switch checkpoint := SnapshotVolume(id); {
	case inUse:
	case checkpoint.Chain() != "":
		err = m.sweepVolume(ctx, d, p, checkpoint.staging())
	case strings.HasPrefix(id, temporaryPrefix):
		err = m.deleteVolume(ctx, d, p, Volume{Kind: kindTemporary, ID: id})
	}
	if err != nil {
		m.cfg.Log.Warn("destroying an unused ZFS snapshot failed", "pool", p.Name, "snapshot", snapshot, "err", err)
	}
}
