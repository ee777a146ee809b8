package daemon

import (
	"context"
	"time"

	"github.com/google/uuid"

	"incusd/internal/state"
)

// lastReportTimeout is how long a daemon whose store has failed looks for a leader that takes the reports of its failed pools.
const lastReportTimeout = 10 * time.Minute

// storeFailed stops the daemon in the background, after it has reported its failed pools. The store and the pools are often on
// one disk. The next daemon cannot start then, and the guard would renew the leases of the dead containers for good.
func (d *Daemon) storeFailed(err error) {
	d.fail(err)
	go func() {
		d.reportFailedPools()
		d.abort(err)
	}()
}

// reportFailedPools blocks until the reports are committed, the daemon is stopped, or lastReportTimeout has passed.
func (d *Daemon) reportFailedPools() {
	ctx, cancel := context.WithTimeout(d.ctx, lastReportTimeout)
	defer cancel()
	store := d.current.Store()
	if store == nil || len(store.Local().Members()) < 2 {
		return
	}
	store.Withdraw()
	for _, report := range d.entities.FailureReports(ctx) {
		d.log.Error("a storage pool has failed, too; reporting that before stopping", "err", report.Reason)
		cmd, err := state.NewCommand(state.KindEntityReport, uuid.NewString(), d.cfg.Now().UTC(), nil, report)
		if err == nil {
			err = store.ProposeAfterFailure(ctx, cmd)
		}
		if err != nil {
			d.log.Error("cannot report the failed storage pool; promote the replicas of its instances", "err", err)
		}
	}
}
