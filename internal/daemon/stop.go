package daemon

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/membership"
	"incusd/internal/operations"
	"incusd/internal/raftstore"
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

// Stop ends the daemon. It waits for operations until ctx ends, hands leadership over, and closes everything in
// reverse order. If the store has failed, Stop waits for nothing, because the other members take this one for healthy
// until its store is closed.
//
// Stop blocks until everything is closed. It may be called more than once, and also before the start is done.
func (d *Daemon) Stop(ctx context.Context) {
	if d.ending.CompareAndSwap(false, true) {
		d.stop(ctx)
	}
	<-d.done
}

// StopContainers stops the containers of this server, because its machine goes down; see instances.Service.Shutdown. From
// then on the daemon takes no new work. An operation tells clients what is waited for.
func (d *Daemon) StopContainers(ctx context.Context) {
	d.stopping.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	op, err := d.operations.Run("Stopping instances", nil, false, func(cut context.Context, op *operations.Op) error {
		defer context.AfterFunc(cut, cancel)()
		d.instances.Shutdown(ctx, func(text string) {
			d.log.Info(text)
			op.SetMetadata(map[string]any{"shutdown_progress": text})
		})
		return nil
	})
	if err != nil {
		d.log.Warn("containers are not stopped", "err", err)
		return
	}
	<-op.Done()
}

// Kill ends the daemon like a crash, as far as that is possible inside one process: it hands nothing over, waits for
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
	d.finishRequests()
	d.current.audit.Flush()
	d.close()
}

// requestTime limits how long a stop waits for requests that are being served. Usually they take some milliseconds.
const requestTime = 2 * time.Second

// finishRequests refuses new requests, and lets the present ones end while the store can still answer them.
func (d *Daemon) finishRequests() {
	select {
	case <-d.opened:
	default:
		return // the daemon has not started, so there are no requests to finish
	}
	if d.rest == nil || d.failed.Err() != nil {
		return
	}
	d.rest.Close() // ends waiting requests and WebSockets
	ctx, cancel := context.WithTimeout(d.failed, requestTime)
	defer cancel()
	if err := d.underWay.wait(ctx); err != nil {
		d.log.Warn("requests were cut off", "err", err)
	}
}

// close ends everything, in the reverse order of start.
func (d *Daemon) close() {
	d.cancel()
	<-d.opened
	ended, cut := context.WithCancel(context.Background())
	cut()
	if err := d.operations.Shutdown(ended); err != nil {
		d.log.Debug("operations were cut off", "err", err)
	}
	d.joins.Wait()
	if d.rest != nil {
		d.rest.Close() // ends waiting requests and WebSockets
	}
	// The connections between members count as requests of the HTTPS server. The store ends them when it is closed.
	if s := d.current.store.Load(); s != nil {
		d.endpoint.Detach(s)
		if err := s.Close(); err != nil {
			d.log.Error("close the replicated store", "err", err)
		}
	}
	short, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if d.https != nil {
		d.https.Close(short)
		d.metricsPort.Close(short)
	}
	if d.unix != nil {
		d.unix.End(short)
	}
	d.peers.Close()
	d.wg.Wait()
	d.closeMachine()
	if d.local != nil {
		if err := d.local.Close(); err != nil {
			d.log.Error("close the local store", "err", err)
		}
	}
}

// quiesce ends the operations that clients asked for, and hands leadership over.
func (d *Daemon) quiesce(ctx context.Context) {
	d.stopping.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.failed, cancel)()
	if err := d.operations.Shutdown(ctx); err != nil {
		d.log.Warn("operations were cut off", "err", err)
	}
	if s := d.current.store.Load(); s != nil && d.failed.Err() == nil {
		d.handOver(s)
	}
}

// handoverTime limits how long a stop waits until another member has taken this one's vote and leadership. Usually
// that takes some milliseconds.
const handoverTime = 3 * time.Second

// handOver gives vote and leadership to members that can take them. It blocks for handoverTime and one second at
// most.
func (d *Daemon) handOver(s *raftstore.Store) {
	ctx, cancel := context.WithTimeout(context.Background(), handoverTime)
	defer cancel()
	defer context.AfterFunc(d.failed, cancel)()
	if err := membership.StepDown(ctx, s, d.cfg.Now); err != nil {
		d.log.Warn("stopping with a database role that was not handed over", "err", err)
	}
	short, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.Handover(short); err != nil {
		d.log.Warn("leadership was not handed over", "err", err)
	}
}

// comeBack takes back that this member is stopping, if its row says so while it runs. It said so before it was
// restarted or killed. A running member that seems to be stopping would never get a vote.
func (d *Daemon) comeBack() {
	const pause, patience = time.Second, 5 * time.Second
	for d.ctx.Err() == nil {
		swapped := d.swap()
		store, view := d.current.store.Load(), d.current.Local()
		m, ok := view.Member(store.ID())
		if !ok || !m.Stopping || d.stopping.Load() {
			select {
			case <-view.WatchMembers():
			case <-swapped:
			case <-d.ctx.Done():
			}
			continue
		}
		ctx, cancel := context.WithTimeout(d.ctx, patience)
		err := membership.ComeBack(ctx, store, d.cfg.Now)
		cancel()
		if err == nil {
			continue
		}
		d.log.Debug("the cluster does not know yet that this member is back", "err", err)
		select {
		case <-time.After(pause):
		case <-d.ctx.Done():
		}
	}
}

// lifecycle is the daemon as the REST API sees it.
type lifecycle Daemon

func (l *lifecycle) Started() <-chan struct{} { return l.started }

func (l *lifecycle) Ready() <-chan struct{} { return l.ready }

func (l *lifecycle) Stopping() bool { return l.stopping.Load() }

// Shutdown stops the containers, and begins to stop the daemon. The listeners close only after the answer to the request has been sent.
func (l *lifecycle) Shutdown(ctx context.Context, force bool) error {
	d := (*Daemon)(l)
	if !d.stopping.CompareAndSwap(false, true) {
		return api.Errorf(api.TooMany, "Shutdown already in progress")
	}
	d.StopContainers(context.WithoutCancel(ctx)) // a client that leaves does not make it harder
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
	if v == nil {
		return time.Minute
	}
	return time.Duration(config.GetInt(v.Config(), "core.shutdown_timeout")) * time.Minute
}
