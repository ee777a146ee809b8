package backups

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// An image never changes, so one backup of its files is enough. Its rows and aliases are in the backups of the cluster state.

// ownImages returns one row of each image that cannot be downloaded again, because it was published or imported, and is not excluded.
func ownImages(view *state.View) (own []*state.Image) {
	if !view.Has(state.FeatureDefaultBackups) {
		return nil
	}
	isSeen := map[string]bool{}
	for _, i := range view.Images() {
		if i.Source == nil && !state.ExcludesBackups(i.Properties) && !isSeen[i.Fingerprint] {
			isSeen[i.Fingerprint] = true
			own = append(own, i)
		}
	}
	return own
}

// lostImages returns the own images whose files no member has.
func lostImages(view *state.View) []*state.Image {
	return collect.Filter(ownImages(view), func(i *state.Image) bool { return len(view.ImageHolders(i.Fingerprint)) == 0 })
}

// unsavedImages returns the own images that a repository should have, and lacks. Only the default repository gets images unasked.
func unsavedImages(view *state.View, r *state.BackupRepository) []*state.Image {
	if !r.IsDefault() || r.Paused || !r.Inventoried {
		return nil
	}
	return collect.Filter(ownImages(view), func(i *state.Image) bool {
		return !view.HasRecordedBackup(r, i.Fingerprint) && len(view.ImageHolders(i.Fingerprint)) > 0
	})
}

func overdueImages(view *state.View, r *state.BackupRepository, now time.Time) []*state.Image {
	deadline := now.Add(-overdueAfter)
	return collect.Filter(unsavedImages(view, r), func(i *state.Image) bool {
		return i.UploadedAt.Before(deadline) && r.DefaultSince.Before(deadline)
	})
}

// dueImages returns the unsaved images whose first online holder is this member.
func (s *Service) dueImages(view *state.View, r *state.BackupRepository) []*state.Image {
	return collect.Filter(unsavedImages(view, r), func(i *state.Image) bool {
		holder, ok := collect.Find(view.ImageHolders(i.Fingerprint), func(m *state.Member) bool { return !m.Offline })
		return ok && holder.ID == s.cfg.Store.ID()
	})
}

// backUpDueImages backs up the images that are due and, if any has succeeded, the cluster state with their aliases.
func (s *Service) backUpDueImages(ctx context.Context, ref state.BackupRepositoryRef, progress func(string)) error {
	view, r, err := s.findWritable(ctx, ref)
	if err != nil {
		return err
	}
	due := s.dueImages(view, r)
	failure := s.backUpImages(ctx, ref, due, progress)
	isSaved := func(i *state.Image) bool { return s.cfg.Store.Local().HasRecordedBackup(r, i.Fingerprint) }
	if !slices.ContainsFunc(due, isSaved) {
		return failure
	}
	return cmp.Or(s.backUpState(ctx, ref, progress), failure)
}

// backUpImages uploads those of the images that a repository lacks. It continues after a failure, and returns the first.
func (s *Service) backUpImages(ctx context.Context, ref state.BackupRepositoryRef, all []*state.Image, progress func(string)) (failure error) {
	if len(all) == 0 {
		return nil
	}
	unlock, err := s.locks.LockContext(ctx, ref.ID+"/images")
	if err != nil {
		return err
	}
	defer unlock()
	view, r, err := s.findWritable(ctx, ref)
	if err != nil {
		return err
	}
	saved, err := s.imageBackups(ctx, view, r)
	if err != nil {
		return err
	}
	for _, i := range all {
		body := state.BackupRecord{BackupRepositoryRef: ref, Subject: i.Fingerprint}
		switch b, isSaved := saved[i.Fingerprint]; {
		case isSaved && !b.Foreign && !view.HasRecordedBackup(r, i.Fingerprint): // a crash has prevented its record
			s.record(ctx, body, b.snapshot, b.CreatedAt, nil)
		case isSaved && !b.Foreign, len(view.ImageHolders(i.Fingerprint)) == 0:
		default:
			if err := s.uploadImage(ctx, body, i.Project, progress); err != nil && failure == nil {
				failure = fmt.Errorf("back up the image %.12s: %w", i.Fingerprint, err)
			}
		}
	}
	return failure
}

func (s *Service) uploadImage(ctx context.Context, body state.BackupRecord, project string, progress func(string)) error {
	fingerprint := body.Subject
	r, slot, err := s.awaitSlot(ctx, body.BackupRepositoryRef, project, progress)
	if err != nil {
		return err
	}
	defer slot.release()
	tags, err := s.historyTags(ctx, r, false)
	if err != nil {
		return err
	}
	b := restic.Backup{
		Host: fingerprint, Tags: append(tags, tag(tagType, api.BackupOfImage), tag(tagName, fingerprint[:12])),
		StreamName: imageArchive, Progress: stepProgress(progress, "uploading image "+fingerprint[:12]),
	}
	snapshot, err := s.uploadStream(ctx, r, b, func(ctx context.Context, w io.Writer) error {
		return s.cfg.Images.WriteArchive(ctx, fingerprint, w)
	})
	if err == nil {
		s.record(ctx, body, snapshot, snapshot.Time, nil)
	}
	return err
}

// imageBackups returns the default backup of each image in a repository, by fingerprint.
func (s *Service) imageBackups(ctx context.Context, view *state.View, r *state.BackupRepository) (map[string]*Backup, error) {
	snapshots, err := s.snapshots(ctx, r)
	if err != nil {
		return nil, err
	}
	all := collect.Filter(describeAll(view, r, snapshots, s.cfg.Now()), func(b *Backup) bool { return b.Type == api.BackupOfImage })
	if err := s.markDefaults(ctx, all, time.Now()); err != nil {
		return nil, err
	}
	defaults := map[string]*Backup{}
	for _, b := range all {
		if len(b.DefaultFor) > 0 {
			defaults[b.SubjectID] = b
		}
	}
	return defaults, nil
}

// ReadImage calls use with the archive of an image from each repository that has one, until a call succeeds. It fails with
// api.NotFound if no repository has the image.
func (s *Service) ReadImage(ctx context.Context, fingerprint string, use func(io.Reader) error) error {
	release, err := s.reads.Wait(ctx, "")
	if err != nil {
		return err
	}
	view := s.cfg.Store.Local().View
	var found []*Backup
	var failure error = api.Errorf(api.NotFound, "No repository has a backup of the image")
	for _, r := range view.BackupRepositories() {
		if saved, err := s.imageBackups(ctx, view, r); err != nil {
			failure = err
		} else if b, ok := saved[fingerprint]; ok {
			found = append(found, b)
		}
	}
	release()
	for _, b := range found {
		failure = read(ctx, s.dump(b, imageArchive), use)
		if failure == nil {
			break
		}
	}
	return failure
}

// restoreImages fetches the lost images that a repository has. It fails while any is left, so that it is repeated with a backoff.
func (s *Service) restoreImages(ctx context.Context, ref state.BackupRepositoryRef, _ func(string)) error {
	view, r, err := s.find(ctx, ref.Name)
	if err != nil {
		return err
	}
	saved, err := s.imageBackups(ctx, view, r)
	if err != nil {
		return err
	}
	var failure error
	for _, i := range lostImages(view) {
		if saved[i.Fingerprint] == nil {
			failure = cmp.Or(failure, fmt.Errorf("the image %.12s has no files, and no backup in this repository", i.Fingerprint))
		} else if err := s.cfg.Images.FetchReplica(ctx, i.Fingerprint); err != nil {
			failure = err
		}
	}
	return failure
}
