package daemon

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
)

// A daemon whose store is outdated runs only Raft and membership, and leaves its containers alone. The leader raises the format once
// all members answer, which only those of a supported release can.

// obstacleInterval is how often such a daemon asks the other members for their releases.
const obstacleInterval = 2 * time.Second

// startAfterUpgrade starts the services when the store's format is raised, and reports meanwhile what prevents that.
func (d *Daemon) startAfterUpgrade() {
	waiting, cancel := context.WithCancel(d.ctx)
	defer cancel()
	d.wg.Go(func() {
		for wait.Sleep(waiting, obstacleInterval) {
			d.reportUpgradeObstacle(waiting)
		}
	})
	if d.env.AwaitFormat(waiting) && !d.stopping.Load() {
		d.startServices()
	}
}

func (d *Daemon) reportUpgradeObstacle(ctx context.Context) {
	view := d.current.Local()
	if !view.IsOutdated() || d.current.Excluded() != nil {
		return
	}
	obstacle := view.OutdatedError()
	old, silent := d.probeMembers(ctx, view)
	if len(old) > 0 {
		obstacle.Message += "; members with an older release: " + strings.Join(old, ", ")
	}
	if len(silent) > 0 {
		obstacle.Message += "; members that do not answer: " + strings.Join(silent, ", ")
		remedy := "incus cluster remove --force " + silent[0]
		if !view.HasQuorum() {
			remedy = "see docs/how-to/quorum-loss.md"
		}
		if len(old) == 0 {
			obstacle.Hint = "upgrade incusd on " + strings.Join(silent, ", ") + ", and start it"
		}
		obstacle.Hint += ". Only if a member will never return: " + remedy
	}
	if last := d.upgradeObstacle.Swap(obstacle); ctx.Err() == nil && (last == nil || last.Message != obstacle.Message || last.Hint != obstacle.Hint) {
		d.log.Error("services are not started", "err", obstacle.Message, "hint", obstacle.Hint)
	}
}

// probeMembers returns the names of the members whose release is too old, and of those that do not answer.
func (d *Daemon) probeMembers(ctx context.Context, view *raftstore.View) (old, silent []string) {
	members := append(view.Members(), view.Joining()...)
	results := make([]error, len(members))
	var probes sync.WaitGroup
	for n, m := range members {
		if m.ID != d.current.ID() && m.Fenced == 0 {
			probes.Go(func() { _, results[n] = d.current.Probe(ctx, m.ID) })
		}
	}
	probes.Wait()
	for n, err := range results {
		switch {
		case errors.Is(err, api.VersionTooOld):
			old = append(old, members[n].Name)
		case err != nil:
			silent = append(silent, members[n].Name)
		}
	}
	return old, silent
}

// checkFormat fails while the store is outdated.
func (d *Daemon) checkFormat() error {
	view := d.current.Local()
	if !view.IsOutdated() {
		return nil
	}
	if excluded := d.current.Excluded(); excluded != nil {
		return api.Errorf(api.UpgradeUnfinished, "This server has the store of an earlier release, and starts no services. %s", excluded.Message).
			WithHint("%s", excluded.NextStep())
	}
	if obstacle := d.upgradeObstacle.Load(); obstacle != nil {
		return obstacle
	}
	return view.OutdatedError()
}
