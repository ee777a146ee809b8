package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/exports"
)

// A trial restores the latest backup of each existing or lost subject into temporary volumes on this member.
type trial struct {
	*Service
	view *state.View
	// pool, if set, has all temporary volumes. Otherwise each is in the pool of its subject.
	pool     string
	progress func(string)
	// fitting has the backup with which each subject has passed, and misfits the backups that are too large.
	fitting map[string]string
	misfits []state.BackupMisfit
	// lostMisfits describes the backups of lost subjects that are too large. They are not recorded, and stay the default: a lost subject
	// has no size to raise, and its restore takes a larger one.
	lostMisfits []string
}

// run tries the backups of an inspection, and records the result. It only reads meanwhile, so backups need not wait.
func (t *trial) run(ctx context.Context, r *state.BackupRepository, in *inspection) error {
	t.fitting = map[string]string{}
	tried := in.subjectsToTry()
	for _, b := range slices.Backward(in.backups) {
		if len(tried[b]) == 0 {
			continue
		}
		if err := t.tryBackup(ctx, b, tried[b]); err != nil {
			return fmt.Errorf("Trial restore of backup %.8s of %q: %w", b.ID, b.Name, err) //nolint // shown to the user
		}
	}
	if len(tried)+len(in.defects)+len(in.lostDefects)+len(in.vanished) == 0 {
		return api.Errorf(api.NotFound, "The repository has no backup of an existing or lost instance or volume to restore").
			WithHint("create one first: incus backup create --all")
	}
	return t.inWindow(ctx, r.Ref(), t.progress, func(w *window) error {
		w.result.Misfits = t.update(w.result.Misfits)
		in, err := w.inspect(ctx, nil)
		if err != nil {
			return err
		}
		// A backup that was taken during the trial has not been tried, and does not undo its finding.
		if len(in.defects) == 0 && len(t.misfits) > 0 {
			in.defects = []string{fmt.Sprintf("the backup %.8s is %s", t.misfits[0].Snapshot, api.BackupTooLarge)}
		}
		in.lostDefects = collect.Union(in.lostDefects, t.lostMisfits...)
		if len(in.defects)+len(in.lostDefects) == 0 {
			w.result.RestoreTestedAt = t.cfg.Now().UTC()
		}
		return in.findingsError(r)
	})
}

// subjectsToTry groups the subjects by their latest backup that has no defect, or was too large.
func (in *inspection) subjectsToTry() map[*Backup][]inspected {
	histories, subjects := in.histories(), map[*Backup][]inspected{}
	for _, p := range in.subjects() {
		for _, b := range slices.Backward(p.history(histories)) {
			if b.Defect == "" || b.Defect == api.BackupTooLarge {
				subjects[b] = append(subjects[b], p)
				break
			}
		}
	}
	return subjects
}

// update returns the recorded misfits with the findings of the trial.
func (t *trial) update(recorded []state.BackupMisfit) (misfits []state.BackupMisfit) {
	for _, m := range recorded {
		isRepeated := slices.ContainsFunc(t.misfits, func(found state.BackupMisfit) bool {
			return found.Snapshot == m.Snapshot && found.Subject == m.Subject
		})
		if isRepeated || t.fitting[m.Subject] == m.Snapshot {
			continue
		}
		m.Resolved = m.Resolved || t.fitting[m.Subject] != ""
		misfits = append(misfits, m)
	}
	return append(misfits, t.misfits...)
}

// tryBackup restores some subjects from a backup, which has each under its own ID or that of an origin.
func (t *trial) tryBackup(ctx context.Context, b *Backup, subjects []inspected) error {
	x, err := t.loadIndex(ctx, b)
	if err != nil {
		return err
	}
	if b.isBlock { // restic verifies the hash of everything that it dumps
		return t.dump(b, blockFile)(ctx, io.Discard)
	}
	from := &restore{Service: t.Service, backup: b, index: x, progress: t.progress, verify: true}
	isInBackup := func(id string) bool { return slices.Contains(b.contents(), id) }
	for _, p := range subjects {
		id, _ := collect.Find(append([]string{p.ID}, p.origins...), isInBackup)
		create := from.tree(b.Name, rootTree, x.Subvolumes)
		if x.Instance == nil || id != b.SubjectID {
			volume, err := x.volume(id)
			if err != nil {
				return err
			}
			create = from.volume(volume)
		}
		options := t.optionsOf(p, x, id)
		if p.loss != nil {
			p.Size, _ = api.ParseSize(options["size"])
		}
		from.limitsTrial = cmp.Or(t.pool, p.Pool) != p.Pool && t.view.LimitsDisk(p.Project, p.Pool)
		if err := t.tryVolume(ctx, b, p, options, create); err != nil {
			return err
		}
	}
	return nil
}

// tryVolume restores the root disk or custom volume p with its size and other options. Its files can need more space than they had
// when they were backed up, because a backup does not keep reflinks. Another pool says nothing about that, and gets a generous size.
func (t *trial) tryVolume(ctx context.Context, b *Backup, p inspected, options map[string]string, create storage.Creator) error {
	pool := cmp.Or(t.pool, p.Pool)
	driver := t.view.PoolDriver(pool)
	if driver == "" {
		return api.Errorf(api.NotFound, "The storage pool %q of the %s was not found", pool, p).WithHint("choose another with --storage POOL")
	}
	options, _ = exports.VolumeOptions(driver, api.VolumeFilesystem, options)
	if pool != p.Pool {
		collect.Put(&options, "size", t.sizeInOtherPool(b, p.Subject, pool))
		err := t.inTemporaryVolume(ctx, pool, options, create)
		if errors.Is(err, storage.ErrSizeExceeded) {
			return api.AsError(err).WithHint("omit --storage, to try it in its own pool")
		}
		return err
	}
	switch err := t.inTemporaryVolume(ctx, pool, options, create); {
	case errors.Is(err, storage.ErrSizeExceeded) && p.loss != nil:
		t.lostMisfits = append(t.lostMisfits, fmt.Sprintf("the %s: the backup %.8s is %s", p, b.ID, api.BackupTooLarge))
	case errors.Is(err, storage.ErrSizeExceeded):
		t.misfits = append(t.misfits, state.BackupMisfit{Snapshot: b.ID, Subject: p.ID, Size: p.Size})
	case err != nil:
		return err
	default:
		t.fitting[p.ID] = b.ID
	}
	return nil
}

// sizeInOtherPool returns the size for the trial restore of p in a pool that is not its own; "" for none. Under a project's disk limit
// it is in proportion to the size of p, so that a tenant's files cannot fill that pool.
func (t *trial) sizeInOtherPool(b *Backup, p state.Subject, pool string) string {
	const mebibyte, overhead = 1 << 20, 512 // in MiB, for a file system of its own
	on, ok := t.view.Pool(pool)
	isFormatted := ok && storage.FormatsVolumes(on.Type)
	hasDefaultSize := ok && on.Config["volume.size"] != "" // the default size may be too small
	isLimited := p.Size > 0 && t.view.LimitsDisk(p.Project, p.Pool)
	size := b.Size / mebibyte * 3 / 2
	if isLimited {
		size = inflationFactor * ((p.Size-1)/mebibyte + 1)
	}
	switch {
	case isFormatted || hasDefaultSize && !isLimited:
		size += overhead
	case !isLimited:
		return ""
	}
	return strconv.FormatInt(size, 10) + "MiB"
}

// optionsOf returns the options that decide how much fits into the root disk or custom volume p. A lost subject is restored with
// those of its backup, whose index x has it under id.
func (t *trial) optionsOf(p inspected, x *index, id string) map[string]string {
	config := p.Config
	switch {
	case p.Instance != nil:
		_, devices := t.view.Expand(p.Instance)
		_, config = state.RootDisk(devices)
	case p.Volume != nil:
	case p.loss.Instance != nil && x.Instance != nil:
		_, config = state.RootDisk(state.RowDevices(x.Instance.ExpandedDevices))
	default:
		volume, _ := collect.Find(x.Volumes, func(v indexVolume) bool { return v.ID == id })
		config = volume.Config
	}
	options := map[string]string{}
	for key, value := range config {
		options[strings.TrimPrefix(key, "initial.")] = value
	}
	maps.DeleteFunc(options, func(key, _ string) bool {
		group, _, _ := strings.Cut(key, ".")
		return key != "size" && !slices.Contains([]string{"block", "btrfs", "lvm", "zfs"}, group)
	})
	return options
}

// inTemporaryVolume lets create fill a volume, and then fails that volume's creation. The volume is therefore deleted like any
// incomplete one, also after a crash.
func (s *Service) inTemporaryVolume(ctx context.Context, pool string, options map[string]string, create storage.Creator) error {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return err
	}
	post := api.StorageVolumesPost{Name: "backup-verify-" + uuid.NewString()[:8], Type: api.VolumeCustom, ContentType: api.VolumeFilesystem}
	post.Config = state.WithoutEmpty(options)
	at := entities.VolumeAt{Pool: pool, Project: api.DefaultProject, Name: post.Name}
	fill, err := s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, nil)
	if err != nil {
		return err
	}
	restored := false
	err = fill(ctx, func(ctx context.Context, p storage.Pool, v storage.Volume) error {
		err := create(ctx, p, v)
		restored = err == nil
		return cmp.Or(err, errors.New("the trial restore has ended"))
	})
	if restored {
		return nil
	}
	return err
}
