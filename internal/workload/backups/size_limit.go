package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// withinSize returns create, which restores one volume, under the limit of that volume's size. The size is applied while the files are
// written: nothing in a backup says reliably how much space they take. name describes the volume in the backup.
func (r *restore) withinSize(name string, create storage.Creator) storage.Creator {
	return func(ctx context.Context, p storage.Pool, v storage.Volume) error {
		if r.caller.Restricted { // each restore exceeds its size a little before it is stopped
			r.progress("waiting for other restores")
			release, err := r.fills.Wait(ctx, r.caller.owner())
			if err != nil {
				return err
			}
			defer release()
		}
		view := r.cfg.Store.Local().View
		reason := api.DiskFull
		v.FillLimit = storage.LimitLikePool
		if r.countsTowardsProject(view, p, v) {
			reason = api.ProjectLimit
			// A volume may have outgrown a size that its pool ignores. An administrator must still be able to restore it.
			if r.caller.Restricted || r.verify {
				v.FillLimit = storage.LimitAlways
			}
		}
		err := create(ctx, p, v)
		if !errors.Is(err, storage.ErrSizeExceeded) {
			return err
		}
		message := fmt.Sprintf("The backup of %s needs more space than its size", name)
		if size := cmp.Or(v.Config["size"], p.Config["volume.size"]); size != "" {
			message += " of " + size
		}
		hint := r.sizeHint(view, v)
		if reason == api.ProjectLimit {
			hint += "; the size counts towards the project's limits.disk"
		}
		return api.Errorf(reason, "%s", message).WithDetail(storage.ErrSizeExceeded).WithHint("%s", hint)
	}
}

// countsTowardsProject reports whether a project's disk limit depends on the size of a restored volume.
func (r *restore) countsTowardsProject(view *state.View, p storage.Pool, v storage.Volume) bool {
	if r.verify {
		return r.limitsTrial
	}
	return view.LimitsDisk(cmp.Or(v.Project, r.caller.Project), p.Name)
}

// sizeHint says how to repeat a restore with a larger size for v.
func (r *restore) sizeHint(view *state.View, v storage.Volume) string {
	switch {
	case r.verify:
		return "give it a larger size, or delete files from it and take a new backup"
	case v.Kind == storage.KindContainer:
		return r.rootSizeHint(view)
	}
	row, exists := view.Entity(v.ID)
	if !exists {
		row, exists = collect.Find(view.ReplacedVolumes(), func(row *state.Entity) bool { return row.Replacement.Spare == v.ID })
	}
	if exists && !row.Filling {
		flags := api.ProjectFlag(row.Project)
		if len(view.Volumes(row.Pool, row.Project, row.Name)) > 1 {
			flags += " --target " + view.MemberName(row.Home())
		}
		return fmt.Sprintf("run incus storage volume set %s %s size=SIZE%s, and repeat the command", row.Pool, row.Name, flags)
	}
	if from, isAlone := restoredVolume(r.backup, r.post); isAlone && r.post.Copy {
		return "repeat the command with -c size=SIZE"
	} else if isAlone { // the command may have been --missing, which takes no overrides
		return fmt.Sprintf("run incus backup restore %s %.8s -c size=SIZE", argumentOf(r.caller.Project, from), r.backup.ID)
	}
	if !r.post.Copy { // the instance then finds the volume by its lineage
		return fmt.Sprintf("first restore the volume with incus backup restore --volume POOL/VOLUME %.8s -c size=SIZE%s, "+
			"and then repeat the command", r.backup.ID, api.ProjectFlag(r.caller.Project))
	}
	return "restore the volume by itself: incus backup restore --volume POOL/VOLUME --as NAME -c size=SIZE"
}

func (r *restore) rootSizeHint(view *state.View) string {
	i, exists := view.InstanceNamed(r.caller.Project, cmp.Or(r.post.Name, r.index.Instance.Name))
	if !exists {
		return "repeat the command with -d root,size=SIZE"
	}
	_, devices := view.Expand(i)
	device, _ := state.RootDisk(devices)
	if i.Phase == state.InstanceCreating && !r.post.Copy { // the command may have been --missing, which takes no overrides
		name := argumentOf(i.Project, r.backup.BackupSubject)
		return fmt.Sprintf("run incus backup restore %s %.8s -d %s,size=SIZE", name, r.backup.ID, device)
	}
	if i.Phase == state.InstanceCreating {
		return fmt.Sprintf("repeat the command with -d %s,size=SIZE", device)
	}
	hint := fmt.Sprintf("run %s size=SIZE%s, and repeat the command", i.DeviceEditCommand(device), api.ProjectFlag(i.Project))
	if !view.LacksData(i.ID) && !r.post.DiskOnly {
		hint += " with --diskonly"
	}
	return hint
}
