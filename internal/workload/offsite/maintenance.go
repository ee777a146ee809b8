package offsite

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/config/schedule"
	"incusd/internal/config/schema"
	"incusd/internal/host/restic"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/wait"
)

// maxLockSkew is how far the clocks of the hosts may differ during a prune. restic renews its lock every 5 minutes, and takes one for
// stale after 30. A prune that overlaps a backup deletes data that the backup needs.
const maxLockSkew = 20 * time.Minute

// A window is this member's exclusive use of a repository.
type window struct {
	*Service
	repository *state.BackupRepository
	progress   Progress
	// result is recorded when the window closes.
	result state.BackupMaintenance
}

// inOneWindow runs work while backups wait for the repository. The window is renewed meanwhile. Its only caller is inWindow.
func (s *Service) inOneWindow(ctx context.Context, ref state.BackupRepositoryRef, progress Progress, work func(*window) error) error {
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
func (s *Service) maintain(ctx context.Context, ref state.BackupRepositoryRef, progress Progress) error {
	return s.inWindow(ctx, ref, progress, func(w *window) error {
		err := w.checkNextPart(ctx)
		if err == nil {
			err = s.cfg.Failpoint.At(PointChecked)
		}
		if err == nil && checkDeletable(w.repository) == nil {
			err = w.prune(ctx)
		}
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
	err := w.cfg.Restic.Check(ctx, open(w.repository), part, parts, w.progress.of("checking"))
	if errors.Is(err, restic.ErrDamaged) {
		w.result.Damage = err.Error()
	}
	if err != nil {
		return repositoryError(err)
	}
	w.result.CheckedAt = w.cfg.Now().UTC()
	if parts == 1 {
		w.result.Damage = ""
	}
	return nil
}

// checkDeletable refuses to delete anything from an append-only or damaged repository.
func checkDeletable(r *state.BackupRepository) error {
	if appendOnly, _ := api.ParseBool(r.Config[schema.RepositoryAppendOnly]); appendOnly {
		return api.Errorf(api.Conflict, "The backup repository %q is append-only", r.Name).
			WithHint("delete backups with restic on another machine, which has the credentials for that")
	}
	if r.Maintenance.Damage != "" {
		return api.Errorf(api.Conflict, "The backup repository %q is damaged", r.Name).
			WithHint("repair it with restic, and then run: incus backup verify %s", r.Name)
	}
	return r.CheckWritable()
}

// PreparePrune returns the task that deletes the expired backups, and frees their space.
func (s *Service) PreparePrune(r *state.BackupRepository) (Task, error) {
	return func(ctx context.Context, progress Progress) error {
		return s.inWindow(ctx, r.Ref(), progress, func(w *window) error { return w.prune(ctx) })
	}, checkDeletable(r)
}

func (w *window) prune(ctx context.Context) error {
	view, r, err := w.findWritable(ctx, w.repository.Ref()) // the check may have taken hours
	if err != nil {
		return err
	}
	if err := checkDeletable(r); err != nil {
		return err
	}
	if !w.cfg.ClockAgrees(ctx) || !peer.HostClocksWithin(ctx, view, w.cfg.Store.ID(), w.cfg.Peer, w.cfg.Now, maxLockSkew) {
		return api.Errorf(api.Conflict, "No backups expire while the clocks of the members disagree").WithHint("see incus cluster doctor")
	}
	w.progress("deleting expired backups")
	for _, p := range policies(view, r) {
		if err := w.cfg.Restic.Retain(ctx, open(r), p.filter, restic.Keep(p.keep)); err != nil {
			return repositoryError(err)
		}
	}
	w.listings.Delete(r.ID)
	if err := w.cfg.Failpoint.At(PointRetained); err != nil {
		return err
	}
	w.progress("freeing space")
	return repositoryError(w.cfg.Restic.Prune(ctx, open(r)))
}

// A policy is one retention rule with the backups to which it applies. Each host in the filter has its own history.
type policy struct {
	filter restic.Filter
	keep   schedule.Keep
}

// policies returns the retention of the cluster state, and of the subjects that have one and use no other repository. It applies only to
// the backups that this cluster has taken in a subject's current project.
func policies(view *state.View, r *state.BackupRepository) []policy {
	origin := view.Cluster().BackupOrigin
	keep, _ := schedule.ParseKeep(setting(r, schema.RepositoryClusterKeep))
	all := []policy{{restic.Filter{Hosts: []string{origin}, Tags: clusterTags(origin)}, keep}}
	minimum, _ := schedule.ParseKeep(setting(r, schema.RepositoryTenantKeep))
	for _, p := range Subjects(view) {
		keep, _ := schedule.ParseKeep(p.Config[api.BackupsKeep])
		if view.IsRestricted(p.Project) { // a tenant, or an intruder with its certificate, must not erase its history
			keep = keep.Union(minimum)
		}
		projectTag := view.ProjectBackupTag(p.Project)
		if keep == (schedule.Keep{}) || projectTag == "" || cmp.Or(p.Config[api.BackupsRepository], r.Name) != r.Name {
			continue
		}
		tags := []string{tag(tagOrigin, origin), tag(tagProjectTag, projectTag)}
		n := slices.IndexFunc(all, func(other policy) bool { return other.keep == keep && slices.Equal(other.filter.Tags, tags) })
		if n < 0 {
			n = len(all)
			all = append(all, policy{restic.Filter{Tags: tags}, keep})
		}
		all[n].filter.Hosts = append(all[n].filter.Hosts, p.ID)
	}
	return all
}

// PrepareDelete returns the task that deletes backups of this cluster. The next prune frees their space.
func (s *Service) PrepareDelete(ctx context.Context, view *state.View, r *state.BackupRepository, ids []string) (Task, error) {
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
	return func(ctx context.Context, progress Progress) error {
		return s.inWindow(ctx, r.Ref(), progress, func(*window) error {
			progress("deleting")
			defer s.listings.Delete(r.ID)
			return repositoryError(s.cfg.Restic.Forget(ctx, open(r), ids))
		})
	}, nil
}
