package daemon

import (
	"context"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/config"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
)

// Done is closed when the daemon has stopped.
func (d *Daemon) Done() <-chan struct{} { return d.done }

// Err returns why the daemon stopped by itself; nil if it was asked to stop.
func (d *Daemon) Err() error {
	if d.failed.Err() == nil {
		return nil
	}
	return context.Cause(d.failed)
}

// Stop stops the daemon. It waits for operations until ctx ends, hands leadership over, and closes everything in
// reverse order. If the store has failed, Stop waits for nothing, because the other members consider this one healthy
// until its store is closed.
//
// Stop blocks until everything is closed. It may be called more than once, and also before the start is done.
func (d *Daemon) Stop(ctx context.Context) {
	if d.ending.CompareAndSwap(false, true) {
		d.stop(ctx)
	}
	<-d.done
}

// abort stops the daemon in the background, and makes Err return err.
func (d *Daemon) abort(err error) {
	d.fail(err)
	go d.Stop(context.Background())
}

// StopContainers evacuates or stops the containers of this server for a host shutdown; see instances.Service.Shutdown.
// It then brings their replicas up to date, and leaves the protected ones to their holders. The daemon accepts no new work any
// more. An operation reports the progress to clients.
func (d *Daemon) StopContainers(ctx context.Context) {
	d.stopping.Store(true)
	d.containersStopped.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	op, err := d.operations.Run("Stopping instances", nil, false, func(cut context.Context, op *operations.Op) error {
		defer context.AfterFunc(cut, cancel)()
		progress := func(text string) { op.SetMetadata(map[string]any{"shutdown_progress": text}) }
		report := func(text string) {
			d.log.Info(text)
			progress(text)
		}
		if d.current.Local().IsOutdated() { // no service runs that could move or release a container
			d.instances.Shutdown(ctx, report)
			return nil
		}
		var background sync.WaitGroup
		defer background.Wait()
		release := d.releaser()
		d.evacuateForShutdown(ctx, &background, progress)
		if err := d.failover.Retire(ctx); err != nil {
			d.log.Warn("cannot disarm automatic failover; other members may take over the protected instances", "err", err)
		}
		background.Go(func() { d.announceRetirement(ctx) })
		d.instances.Shutdown(ctx, report)
		d.replication.SendLastRounds(ctx, report, release)
		d.withdrawReleasedAddresses(ctx)
		return nil
	})
	if err != nil {
		d.log.Warn("cannot stop the containers", "err", err)
		return
	}
	<-op.Done()
}

// Kill stops the daemon like a crash, as far as that is possible inside one process: it hands nothing over, waits for
// no operation, and tells no other member. It is for tests.
func (d *Daemon) Kill() {
	if d.ending.CompareAndSwap(false, true) {
		defer close(d.done)
		d.stopping.Store(true)
		d.close()
		return
	}
	<-d.done
}

func (d *Daemon) stop(ctx context.Context) {
	defer close(d.done)
	d.quiesce(ctx)
	d.drainRequests()
	d.audit.Flush()
	d.close()
	if d.failover != nil {
		d.failover.SaveMemory()
	}
}

// drainTimeout limits how long a stop waits for in-flight requests, which usually take milliseconds.
const drainTimeout = 2 * time.Second

// drainRequests rejects new requests, and waits for the in-flight ones while the store can still answer them.
func (d *Daemon) drainRequests() {
	if !wait.IsClosed(d.opened) {
		return // the daemon has not started, so there are no requests to finish
	}
	if d.rest == nil || d.failed.Err() != nil {
		return
	}
	d.rest.Close() // ends waiting requests and WebSockets
	ctx, cancel := context.WithTimeout(d.failed, drainTimeout)
	defer cancel()
	if err := d.requests.Wait(ctx); err != nil {
		d.log.Warn("requests were interrupted", "err", err)
	}
}

// close closes everything, in the reverse order of start.
func (d *Daemon) close() {
	d.cancel()
	<-d.opened
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	if err := d.operations.Shutdown(canceled); err != nil {
		d.log.Debug("operations were interrupted", "err", err)
	}
	if d.lifecycle != nil {
		d.lifecycle.Wait()
	}
	if d.rest != nil {
		d.rest.Close() // ends waiting requests and WebSockets
	}
	// Raft connections count as requests of the HTTPS server, so the database must be closed first.
	if d.lifecycle != nil {
		if err := d.lifecycle.Close(); err != nil {
			d.log.Error("cannot close the replicated store", "err", err)
		}
	}
	short, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if d.listeners != nil {
		d.listeners.Close(short)
	}
	if d.unix != nil {
		d.unix.End(short)
		defer d.unixSocket.Close() // incus admin shutdown returns then
	}
	if d.placement != nil {
		d.placement.Close()
	}
	d.wg.Wait()
	d.peers.Close() // also cancels the dials that the loops have abandoned
	if d.host != nil {
		d.closeHost()
	}
	if d.local != nil {
		if err := d.local.Close(); err != nil {
			d.log.Error("cannot close the local store", "err", err)
		}
	}
}

// quiesce waits for operations until ctx ends, and hands leadership over.
func (d *Daemon) quiesce(ctx context.Context) {
	d.stopping.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.failed, cancel)()
	if err := d.operations.Shutdown(ctx); err != nil {
		d.log.Warn("operations were interrupted", "err", err)
	}
	if s := d.current.Store(); s != nil && d.failed.Err() == nil {
		d.handOver(s)
	}
}

// handoverTimeout limits how long a stop waits until another member has taken this one's vote and leadership. Usually
// that takes some milliseconds.
const handoverTimeout = 3 * time.Second

// handOver gives vote and leadership to members that can take them. It blocks for handoverTimeout and one second at
// most.
func (d *Daemon) handOver(s *raftstore.Store) {
	ctx, cancel := context.WithTimeout(context.Background(), handoverTimeout)
	defer cancel()
	defer context.AfterFunc(d.failed, cancel)()
	if err := membership.StepDown(ctx, s, d.containersStopped.Load(), d.cfg.Now); err != nil {
		d.log.Warn("cannot hand over the database role before stopping", "err", err)
	}
	short, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.Handover(short); err != nil {
		d.log.Warn("cannot transfer leadership before stopping", "err", err)
	}
}

// shutdown stops the containers, and begins to stop the daemon. The listeners close only after the response is sent.
func (d *Daemon) shutdown(ctx context.Context, force bool) error {
	if !d.stopping.CompareAndSwap(false, true) {
		return api.Errorf(api.TooMany, "Shutdown already in progress")
	}
	d.StopContainers(context.WithoutCancel(ctx)) // a client that disconnects must not shorten the grace period
	if force {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		cancel()
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.ShutdownTime())
		defer cancel()
	}
	d.quiesce(ctx)
	go d.Stop(context.Background())
	return nil
}

// ShutdownTime returns core.shutdown_timeout: how long a clean stop waits for operations.
func (d *Daemon) ShutdownTime() time.Duration {
	v := d.current.Local()
	if !v.Loaded() {
		return time.Minute
	}
	return time.Duration(config.GetInt(v.Config(), "core.shutdown_timeout")) * time.Minute
}
