package join

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/internal/localstore"
	"incusd/internal/trust"
)

// undo ends an attempt that failed. active says that the server has become a member all the same. If it has not,
// undone says whether the cluster knows that.
func (a *attempt) undo(ctx context.Context) (active, undone bool) {
	if a.rec == nil {
		return false, a.releaseClaim(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTime)
	defer cancel()
	active, err := a.settleOnce(ctx, a.rec)
	switch {
	case err == nil && active:
		replica := a.replica
		a.replica = nil
		if err := a.become(a.rec, replica); err != nil {
			a.cfg.Log.Error("this server is a member, but cannot switch to its replica", "err", err)
			return false, false
		}
		return true, true
	case err != nil && a.rec.Activating:
		// It may have become a member, so everything stays, and Resume finds out.
		a.cfg.Log.Warn("a join was interrupted and will be resolved when the cluster is reachable", "err", err)
		a.closeReplica()
		return false, false
	}
	a.closeReplica()
	return false, a.forget(a.rec) == nil && err == nil
}

// releaseClaim releases the token's claim, if the attempt ended before the join was noted.
func (a *attempt) releaseClaim(ctx context.Context) bool {
	return a.ask(context.WithoutCancel(ctx), undoTime, func(ctx context.Context, cluster Cluster) error {
		_, err := cluster.Abort(ctx, "")
		return err
	}) == nil
}

func (a *attempt) closeReplica() {
	if a.replica != nil {
		a.closeNew(a.replica)
		a.replica = nil
	}
}

func (j *Joiner) closeNew(r Replica) {
	if err := r.Close(); err != nil {
		j.cfg.Log.Warn("close the new replica", "err", err)
	}
}

// settleOnce asks the cluster whether the join of rec has made this server a member. It asks at all known addresses
// at the same time. If the answer is no, this join can never succeed any more. The question may be repeated: the
// answer never changes.
func (j *Joiner) settleOnce(ctx context.Context, rec *localstore.JoinRecord) (active bool, err error) {
	cert, err := trust.ParseCertificate(rec.ClusterCert)
	if err != nil {
		return false, err
	}
	addresses := []string{rec.Contact}
	for _, p := range rec.Peers {
		if p.Address != rec.Contact {
			addresses = append(addresses, p.Address)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	type answer struct {
		active bool
		err    error
	}
	answers := make(chan answer, len(addresses))
	for _, addr := range addresses {
		go func() {
			res, err := j.cfg.Connect(addr, cert).Abort(ctx, rec.Replica.ID)
			if err != nil {
				err = fmt.Errorf("%s: %w", addr, err)
			}
			answers <- answer{res.Active, err}
		}()
	}
	var errs []error
	for range addresses {
		got := <-answers
		if got.err == nil {
			return got.active, nil
		}
		errs = append(errs, got.err)
	}
	return false, errors.Join(errs...)
}

// become puts the replica of a successful join in use. If that fails, it closes the replica, and the next attempt
// opens it again.
func (j *Joiner) become(rec *localstore.JoinRecord, r Replica) error {
	if r == nil {
		var err error
		if r, err = j.cfg.Open(rec); err != nil {
			return err
		}
	}
	if err := j.cfg.Adopt(rec, r); err != nil {
		j.closeNew(r)
		return err
	}
	return nil
}

// forget deletes what a failed join has left on this server.
func (j *Joiner) forget(rec *localstore.JoinRecord) error {
	return errors.Join(j.cfg.Discard(rec.Replica), j.cfg.Notes.ClearJoin())
}

// Resume settles a join that was cut off, in this run of the server or an earlier one. It blocks until that is done
// or ctx ends. Until then the server stays as it was. If there is no such join, Resume returns at once.
func (j *Joiner) Resume(ctx context.Context) {
	if _, ok := j.cfg.Notes.Join(); !ok {
		return
	}
	j.busy.Lock()
	defer j.busy.Unlock()
	j.resuming.Store(true)
	defer j.resuming.Store(false)
	for {
		rec, ok := j.cfg.Notes.Join()
		if !ok {
			return
		}
		err := j.resumeOnce(ctx, rec)
		if err == nil {
			return
		}
		j.cfg.Log.Warn("an interrupted join is not resolved yet", "err", err)
		select {
		case <-time.After(retryTime):
		case <-ctx.Done():
			return
		}
	}
}

func (j *Joiner) resumeOnce(ctx context.Context, rec *localstore.JoinRecord) error {
	bounded, cancel := context.WithTimeout(ctx, undoTime)
	defer cancel()
	active, err := j.settleOnce(bounded, rec)
	switch {
	case err != nil && rec.Activating:
		return err
	case err != nil:
		// This server never asked to become a member, so it is none. The cluster removes the remains of the join by
		// itself.
		j.cfg.Log.Info("dropped an interrupted join; the cluster was not reached", "err", err)
		return j.forget(rec)
	case active:
		return j.become(rec, nil)
	}
	j.cfg.Log.Info("an interrupted join was aborted", "name", rec.Name)
	return j.forget(rec)
}
