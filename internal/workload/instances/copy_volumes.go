package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/transferconn"
)

// newVolumesKey has the IDs of the custom volumes that are created with an instance, from its first command until the one that completes
// it. The deletion of a failed or interrupted creation extends to them. No client can set the key, because the schema lacks it.
const newVolumesKey = "volatile.new_volumes"

// OriginKey, of a custom volume that was copied with an instance, has the ID of the original. Like other volatile keys, it is not passed on
// to exports, backups or further copies.
const OriginKey = "volatile.copied_from"

// A pendingVolume is a validated custom volume. The call creates it; see entities.Service.PrepareFill.
type pendingVolume func(context.Context, entities.Filler) error

// A volumeCopy is a validated copy of a custom volume.
type volumeCopy struct {
	from   transferconn.CopiedVolume
	create pendingVolume
}

func pendingVolumes(copies []volumeCopy) []pendingVolume {
	return collect.Map(copies, func(v volumeCopy) pendingVolume { return v.create })
}

// planVolumes validates the custom volumes of the copy i, and gives its disks their names. source and snap are those of PrepareCopy.
//
// It considers the source's own disks that still name their volume in i, except the shared ones. Their volume is copied if i may write
// to it, or needs it on a member or in a project that lacks it.
func (s *Service) planVolumes(
	ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, i *state.Instance, shared []string,
	by *api.EventRequestor,
) (copies []volumeCopy, err error) {
	shared = slices.Clone(shared)
	devices, parts := disksToCopy(view.View, source, snap)
	var ids []string
	disks := map[string][]string{} // by the ID of their volume
	for _, name := range slices.Sorted(maps.Keys(i.Devices)) {
		if !namesSameVolume(i.Devices[name], source.Devices[name]) {
			shared = append(shared, name) // the request has chosen the volume
		}
		if volume, err := view.VolumeFor(source, devices[name]); err == nil && !slices.Contains(shared, name) {
			ids = collect.Union(ids, volume.ID)
			disks[volume.ID] = append(disks[volume.ID], name)
			i.Devices[name] = state.WithVolume(i.Devices[name], volume.Pool, volume.Name)
		}
	}
	needsCopy := func(name string) bool {
		_, err := view.VolumeFor(i, i.Devices[name])
		return state.IsWritableVolumeDevice(i.Devices[name]) || err != nil && !spec.IsOptional(i.Devices[name])
	}
	for _, id := range ids {
		if !slices.ContainsFunc(disks[id], needsCopy) {
			continue
		}
		volume, _ := view.Entity(id)
		planned, err := s.planVolume(ctx, view, volume, i, disks[id], by)
		if err != nil {
			return nil, err
		}
		if part, ok := collect.Find(parts, func(part *state.Snapshot) bool { return part.Parent == id }); ok {
			planned.from.Snapshot = part.ID
		} else if snap != nil {
			support.Warn(ctx, []string{fmt.Sprintf("the snapshot lacks the volume %+q, so the copy gets its current content", volume.Name)})
		}
		copies = append(copies, planned)
	}
	return copies, checkImportedVolumes(view.View, i, shared)
}

// disksToCopy returns the devices of a source with the current names of their volumes, and the snapshots of those that belong to snap.
func disksToCopy(view *state.View, source *state.Instance, snap *state.Snapshot) (map[string]map[string]string, []*state.Snapshot) {
	if snap == nil {
		return source.Devices, nil
	}
	parent, _ := view.Instance(source.ID)
	remaining := *snap
	remaining.Parts = collect.Filter(snap.Parts, func(part state.SnapshotPart) bool {
		row, ok := view.SnapshotOfPart(snap, part)
		if !ok {
			return false
		}
		_, err := view.VolumeBeside(parent, row.Parent)
		return err == nil
	})
	settings, parts, _ := resolveDisks(view, parent, &remaining) // it fails only for the parts that are left out
	return settings.Instance.Devices, parts
}

// planVolume validates the copy of one volume, and gives the disks of i that mount it the new name.
func (s *Service) planVolume(
	ctx context.Context, view *raftstore.View, volume *state.Entity, i *state.Instance, disks []string, by *api.EventRequestor,
) (volumeCopy, error) {
	at := entities.VolumeAt{Pool: volume.Pool, Project: i.Project, Name: api.VolumeOfCopy(i.Name, volume.Name)}
	post := api.StorageVolumesPost{Name: at.Name, Type: api.VolumeCustom, ContentType: volume.Type}
	post.Description, post.Config = volume.Description, state.WithoutVolatile(volume.Config)
	collect.Put(&post.Config, OriginKey, volume.ID)
	for _, name := range disks {
		i.Devices[name] = state.WithVolume(i.Devices[name], at.Pool, at.Name)
	}
	disk := i.Devices[disks[0]]
	if _, err := view.VolumeFor(i, disk); err == nil {
		return volumeCopy{}, api.Errorf(api.Conflict, "The copy needs the name %q for its volume, which exists already", at.Name).
			WithHint("delete or rename that volume, choose another name for the copy, or use it as it is with -d %s,source=%s",
				disks[0], disk["source"])
	}
	create, err := s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, by)
	if err == nil {
		err = volume.CheckFilled()
	}
	if err != nil {
		refusal := *api.AsError(err)
		refusal.Message = fmt.Sprintf("The volume %q cannot be copied: %s", volume.Name, refusal.Message)
		hint := fmt.Sprintf("%s; or omit the disk with -d %s,type=none, or share the volume with --share-volumes", refusal.Hint, disks[0])
		return volumeCopy{}, refusal.WithHint("%s", strings.TrimPrefix(hint, "; or "))
	}
	return volumeCopy{from: transferconn.CopiedVolume{ID: volume.ID}, create: create}, nil
}

// createWithVolumes is createWith for an instance with new custom volumes. write creates its root volume and the targets, which
// correspond to volumes, and complete, unless it is nil, follows once those can be used. After a failure or a crash, all of them are
// complete, or none is left.
func (s *Service) createWithVolumes(
	ctx context.Context, i *state.Instance, volumes []pendingVolume, settle state.InstanceSettle, start bool, by *api.EventRequestor,
	write func(ctx context.Context, targets []storage.Target) error, complete func() error,
) error {
	writing, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	targets, finish, err := beginVolumes(ctx, volumes, cancel)
	if err != nil {
		return err
	}
	ids := volumeIDs(targets)
	if len(ids) > 0 {
		i.Config[newVolumesKey] = strings.Join(ids, ",")
		collect.Put(&settle.Config, newVolumesKey, "")
	}
	return finish(s.createWith(ctx, state.InstanceCreate{Instance: *i}, settle, start, by, func(*state.Instance) error {
		if err := write(writing, targets); err != nil {
			return finish(cmp.Or(context.Cause(writing), err))
		}
		if err := finish(nil); err != nil || complete == nil {
			return err
		}
		return complete()
	}))
}

// beginVolumes is pendingVolume.begin for several volumes. Further calls of finish only return their argument.
func beginVolumes(
	ctx context.Context, volumes []pendingVolume, interrupt func(error),
) (targets []storage.Target, finish func(error) error, err error) {
	var finishers []func(error) error
	finish = func(result error) error {
		for _, finish := range finishers {
			if err := finish(result); result == nil {
				result = err
			}
		}
		finishers = nil
		return result
	}
	for _, v := range volumes {
		target, finisher, err := v.begin(ctx, interrupt)
		if err != nil {
			return nil, nil, finish(err)
		}
		targets, finishers = append(targets, target), append(finishers, finisher)
	}
	return targets, finish, nil
}

// begin records the volume as incomplete, and returns where to write it. The caller must pass the result of that to finish, which
// completes or deletes the volume. interrupt is called if the volume is deleted before that.
func (create pendingVolume) begin(ctx context.Context, interrupt func(error)) (target storage.Target, finish func(error) error, err error) {
	reserved, written, ended := make(chan storage.Target), make(chan error), make(chan error, 1)
	go func() {
		ended <- create(ctx, func(ctx context.Context, p storage.Pool, volume storage.Volume) error {
			defer context.AfterFunc(ctx, func() { interrupt(context.Cause(ctx)) })()
			reserved <- storage.Target{Pool: p, Volume: volume}
			return <-written
		})
	}()
	select {
	case target = <-reserved:
	case err := <-ended:
		return target, nil, err
	}
	return target, func(result error) error {
		written <- result
		return <-ended
	}, nil
}

func volumeIDs(targets []storage.Target) []string {
	return collect.Map(targets, func(t storage.Target) string { return t.Volume.ID })
}

// deleteUnusedVolumes deletes the new custom volumes of a request that has failed. One that is attached by now stays.
func (h *host) deleteUnusedVolumes(ctx context.Context, ids []string) error {
	for _, id := range ids {
		row, ok := h.cfg.Store.Local().Entity(id)
		if !ok || row.Deleting {
			continue
		}
		if err := h.cfg.Entities.DeleteVolumeRow(ctx, row); err != nil && !errors.Is(err, api.NotFound) && !errors.Is(err, api.InUse) {
			return fmt.Errorf("delete the volume %q: %w", row.Name, err)
		}
	}
	return nil
}
