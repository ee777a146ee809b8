package backups

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config/schema"
	"incusd/internal/host/restic"
	"incusd/internal/peer"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// maxLockSkew is how far the clocks of the hosts may differ during a prune. restic renews its lock every 5 minutes, and takes one for
// stale after 30. A prune that overlaps a backup deletes data that the backup needs.
const maxLockSkew = 20 * time.Minute

// A window is this member's exclusive use of a repository.
type window struct {
	*Service
	repository *state.BackupRepository
	progress   func(string)
	// result is recorded when the window closes.
	result state.BackupMaintenance
	// isChecked says that the repository has passed a check in this window.
	isChecked bool
}

// inOneWindow runs work while backups wait for the repository. The window is renewed meanwhile. Its only caller is inWindow.
func (s *Service) inOneWindow(ctx context.Context, ref state.BackupRepositoryRef, progress func(string), work func(*window) error) error {
	progress("waiting for other maintenance")
	unlock, err := s.locks.LockContext(ctx, ref.ID)
	if err != nil {
		return err
	}
	defer unlock()
	change := state.BackupWindowChange{BackupRepositoryRef: ref, Member: s.cfg.Store.ID()}
	propose := func(ctx context.Context, body state.BackupWindowChange) error {
		return s.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupWindow, body, nil)
	}
	if _, _, err := s.findWritable(ctx, ref); err != nil {
		return err
	}
	if err := propose(ctx, change); err != nil {
		return err
	}
	r, err := s.cfg.Store.Local().BackupRepository(ref.Name) // with the result of the previous window
	if err != nil {
		return err
	}
	var renewer sync.WaitGroup
	renewing, stop := context.WithCancel(ctx)
	renewer.Go(func() {
		for wait.Sleep(renewing, state.BackupWindowTime/3) {
			_ = propose(renewing, change) // restic's lock protects the repository without the window
		}
	})
	w := &window{Service: s, repository: r, progress: progress, result: r.Maintenance}
	err = work(w)
	stop()
	renewer.Wait()
	defer s.wake.Notify()
	change.Close, change.Maintenance = true, &w.result
	return cmp.Or(err, propose(context.WithoutCancel(ctx), change))
}

// maintain is the scheduled maintenance. It deletes expired backups only after a check has passed.
func (s *Service) maintain(ctx context.Context, ref state.BackupRepositoryRef, progress func(string)) error {
	return s.inWindow(ctx, ref, progress, func(w *window) error {
		err := w.checkAndPrune(ctx)
		switch {
		case ctx.Err() != nil:
		case err == nil, errors.Is(err, restic.ErrDamaged): // repeating the check would not repair anything
			w.result.LastRun, w.result.Failure = s.cfg.Now().UTC(), ""
		default:
			w.result.Failure = err.Error()
		}
		return err
	})
}

// checkAndPrune only inspects the backups after the check if nothing may be deleted from the repository.
func (w *window) checkAndPrune(ctx context.Context) error {
	if err := w.checkNextPart(ctx); err != nil {
		return err
	}
	if err := w.cfg.Failpoint.At(PointChecked); err != nil {
		return err
	}
	if checkDeletable(w.repository) == nil {
		return w.prune(ctx)
	}
	_, err := w.inspect(ctx, nil)
	return err
}

// checkNextPart is the check of the scheduled maintenance. A run that is retried after its check has passed does not repeat that
// check, whose downloads may cost money and keep the backups waiting.
func (w *window) checkNextPart(ctx context.Context) error {
	hasPassed := w.result.Failure != "" && w.result.CheckedAt.After(w.result.LastRun)
	if hasPassed && !isDue(setting(w.repository, schema.RepositoryMaintenance), w.repository.ID, w.result.CheckedAt, w.cfg.Now()) {
		return nil
	}
	parts, _ := strconv.Atoi(setting(w.repository, schema.RepositoryCheckParts))
	err := w.check(ctx, w.result.Checks%max(parts, 1)+1, parts)
	if err == nil || errors.Is(err, restic.ErrDamaged) {
		w.result.Checks++
	}
	return err
}

// check reads one of several parts of the data, or only the structure if parts is 0. Only a check of all data clears earlier damage.
func (w *window) check(ctx context.Context, part, parts int) error {
	if err := w.cfg.Restic.Check(ctx, open(w.repository), part, parts, stepProgress(w.progress, "checking")); err != nil {
		return w.failure(err)
	}
	w.isChecked = true
	w.result.CheckedAt = w.cfg.Now().UTC()
	if parts == 1 {
		w.result.Damage = ""
	}
	return nil
}

// checkStructure finds missing packs and trees, unless a check in this window has done so. It reads no file data, and is not recorded
// as a check.
func (w *window) checkStructure(ctx context.Context) error {
	if w.isChecked {
		return nil
	}
	err := w.cfg.Restic.Check(ctx, open(w.repository), 0, 0, stepProgress(w.progress, "checking"))
	w.isChecked = err == nil
	return w.failure(err)
}

// forget deletes backups after a check: in a damaged repository, an old backup may be the only one that can be restored.
func (w *window) forget(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if err := w.checkStructure(ctx); err != nil {
		return err
	}
	_, r, err := w.findWritable(ctx, w.repository.Ref()) // the check may have taken long
	if err != nil {
		return err
	}
	if err := checkDeletable(r); err != nil {
		return err
	}
	// The state gives the backups up first, so that a crash cannot make their deletion look like a loss. This also stops a superseded
	// cluster, which shares its earlier backups with its successor.
	if _, err := w.inspect(ctx, ids); err != nil {
		return err
	}
	if err := w.cfg.Failpoint.At(PointUnlisted); err != nil {
		return err
	}
	w.progress("deleting backups")
	defer w.listings.Delete(r.ID)
	if err := w.cfg.Restic.Forget(ctx, open(r), ids); err != nil {
		_, _ = w.inspect(ctx, nil) // it records those that are left; otherwise the next inspection does
		return w.failure(err)
	}
	return w.cfg.Failpoint.At(PointForgotten)
}

// checkDeletable refuses to delete anything from an append-only or damaged repository.
func checkDeletable(r *state.BackupRepository) error {
	if appendOnly, _ := api.ParseBool(r.Config[schema.RepositoryAppendOnly]); appendOnly {
		return api.Errorf(api.Conflict, "The backup repository %q is append-only", r.Name).
			WithHint("delete backups with restic on another machine, which has the credentials for that")
	}
	if r.Maintenance.Damage != "" {
		return api.Errorf(api.Conflict, "The backup repository %q is damaged", r.Name).
			WithHint("repair it as docs/how-to/backups.md describes, and then run: incus backup verify %s", r.Name)
	}
	return r.CheckWritable()
}

// PreparePrune returns the task that deletes the expired backups, and frees their space.
func (s *Service) PreparePrune(r *state.BackupRepository) (operations.Task, error) {
	return func(ctx context.Context, progress operations.Progress) error {
		return s.inWindow(ctx, r.Ref(), progress.Under(ProgressKey), func(w *window) error {
			if err := w.checkStructure(ctx); err != nil {
				return err
			}
			return w.prune(ctx)
		})
	}, checkDeletable(r)
}

func (w *window) prune(ctx context.Context) error {
	in, err := w.inspect(ctx, nil)
	if err != nil {
		return err
	}
	r, err := in.view.BackupRepository(w.repository.Name) // the check may have taken hours
	if err != nil {
		return err
	}
	if err := checkDeletable(r); err != nil {
		return err
	}
	if !w.cfg.ClockAgrees(ctx) || !peer.HostClocksWithin(ctx, in.view, w.cfg.Store.ID(), w.cfg.Peer, w.cfg.Now, maxLockSkew) {
		return api.Errorf(api.Conflict, "No backups expire while the clocks of the members disagree").WithHint("see incus cluster doctor")
	}
	if err := w.forget(ctx, in.expired(r, w.cfg.Now())); err != nil {
		return err
	}
	if err := w.cfg.Failpoint.At(PointRetained); err != nil {
		return err
	}
	w.progress("freeing space")
	return w.failure(w.cfg.Restic.Prune(ctx, open(r)))
}

// PrepareDelete returns the task that deletes backups of this cluster. The next prune frees their space.
func (s *Service) PrepareDelete(ctx context.Context, view *state.View, r *state.BackupRepository, ids []string) (operations.Task, error) {
	if len(ids) == 0 {
		return nil, api.Errorf(api.BadRequest, "No backup is named").WithHint("add id=ID for each backup to delete")
	}
	if err := checkDeletable(r); err != nil {
		return nil, err
	}
	all, err := s.List(ctx, view, r, Caller{}, true)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		b, ok := collect.Find(all, func(b *Backup) bool { return b.ID == id })
		if !ok {
			return nil, errNoBackup(r, id)
		}
		if b.Foreign {
			return nil, api.Errorf(api.Conflict, "Another cluster has written the backup %.8s", id).
				WithHint("delete it there, or with restic")
		}
	}
	return func(ctx context.Context, progress operations.Progress) error {
		return s.inWindow(ctx, r.Ref(), progress.Under(ProgressKey), func(w *window) error { return w.forget(ctx, ids) })
	}, nil
}
