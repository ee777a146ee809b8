package join

import (
	"context"
	"errors"
	"fmt"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/localstore"
	"incusd/internal/trust"
)

// undo ends an attempt that failed. active says that the server has become a member nevertheless. If it has not,
// undone says whether the cluster knows that.
func (a *attempt) undo(ctx context.Context) (active, undone bool) {
	if a.rec == nil {
		return false, a.releaseClaim(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	active, err := a.queryOutcome(ctx, a.rec)
	switch {
	case err == nil && active:
		database := a.database
		a.database = nil
		if err := a.adopt(ctx, a.rec, database); err != nil {
			a.cfg.Log.Error("this server is a member, but cannot switch to its database", "err", err)
			return false, false
		}
		return true, true
	case err != nil && a.rec.Activating:
		// It may have become a member, so everything stays, and Resume finds out.
		a.cfg.Log.Warn("a join was interrupted and will be resolved when the cluster is reachable", "err", err)
		a.closeDatabase()
		return false, false
	}
	a.closeDatabase()
	return false, a.discard(a.rec) == nil && err == nil
}

// releaseClaim releases the token's claim, if the attempt ended before the join was recorded.
func (a *attempt) releaseClaim(ctx context.Context) bool {
	return a.call(context.WithoutCancel(ctx), abortTimeout, func(ctx context.Context, cluster Cluster) error {
		_, err := cluster.Abort(ctx, "")
		return err
	}) == nil
}

func (a *attempt) closeDatabase() {
	if a.database != nil {
		a.closeOrLog(a.database)
		a.database = nil
	}
}

func (j *Joiner) closeOrLog(r Database) {
	if err := r.Close(); err != nil {
		j.cfg.Log.Warn("close the new database", "err", err)
	}
}

// queryOutcome asks the cluster whether the join of rec has made this server a member. It asks at all known addresses
// at the same time. If the answer is no, this join can never succeed any more. The question may be repeated: the
// answer never changes.
func (j *Joiner) queryOutcome(ctx context.Context, rec *localstore.JoinRecord) (active bool, err error) {
	if rec.Committing {
		return true, nil
	}
	cert, err := trust.ParseCertificate(rec.ClusterCert)
	if err != nil {
		return false, err
	}
	_, inMesh := j.cfg.Mesh.Invited()
	addresses := collect.Union([]string{rec.Contact}, inMesh...)
	for _, p := range rec.Peers {
		addresses = collect.Union(addresses, p.Address)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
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

// adopt puts the database of a successful join in use. If that fails, it closes the database, and the next attempt
// opens it again.
func (j *Joiner) adopt(ctx context.Context, rec *localstore.JoinRecord, r Database) error {
	if r == nil {
		var err error
		if r, err = j.cfg.Open(rec); err != nil {
			return err
		}
	}
	if err := j.putInUse(ctx, rec, r); err != nil {
		j.closeOrLog(r)
		return err
	}
	return nil
}

// putInUse switches a member to its database. One with data needs the cluster until they are imported, also after a restart.
func (j *Joiner) putInUse(ctx context.Context, rec *localstore.JoinRecord, r Database) error {
	if rec.KeepsData && !rec.Active {
		rec.Active = true
		if err := j.cfg.Records.SetJoin(rec); err != nil {
			return err
		}
		j.cfg.Mesh.Refresh(context.WithoutCancel(ctx))
	}
	return j.cfg.Adopt(rec, r)
}

// discard deletes what a failed join has left on this server.
func (j *Joiner) discard(rec *localstore.JoinRecord) error {
	return errors.Join(j.cfg.Discard(rec.Replica), j.cfg.Records.ClearJoin())
}

// Resume resolves a join that was interrupted, in this run of the server or an earlier one. It blocks until that is done
// or ctx ends. Until then the server stays as it was. If there is no such join, Resume returns at once.
func (j *Joiner) Resume(ctx context.Context) {
	if _, ok := j.cfg.Records.Join(); !ok {
		return
	}
	j.busy.Lock()
	defer j.busy.Unlock()
	j.resuming.Store(true)
	defer j.resuming.Store(false)
	for {
		rec, ok := j.cfg.Records.Join()
		if !ok {
			return
		}
		err := j.resumeOnce(ctx, rec)
		if err == nil {
			return
		}
		j.cfg.Log.Warn("an interrupted join is not resolved yet", "err", err)
		if !wait.Sleep(ctx, resumeInterval) {
			return
		}
	}
}

func (j *Joiner) resumeOnce(ctx context.Context, rec *localstore.JoinRecord) error {
	bounded, cancel := context.WithTimeout(ctx, abortTimeout)
	defer cancel()
	active, err := j.queryOutcome(bounded, rec)
	switch {
	case err != nil && rec.Activating:
		return err
	case err != nil:
		// This server never asked to become a member, so it is none. The cluster removes the remains of the join by
		// itself.
		j.cfg.Log.Info("dropped an interrupted join; the cluster was not reached", "err", err)
		return j.discard(rec)
	case active:
		// The leader must reach this server for an import. A join without one succeeds even if the address is taken.
		if release, err := j.cfg.Listen(rec.Address); err == nil {
			defer release()
		} else {
			j.cfg.Log.Warn("cannot listen on the address of an interrupted join", "err", err)
		}
		return j.adopt(ctx, rec, nil)
	}
	j.cfg.Log.Info("an interrupted join was aborted", "name", rec.Name)
	return j.discard(rec)
}
