package exports

import (
	"context"
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances/adapt"
	"incusd/internal/workload/refill"
)

// An import whose name is that of a record without data fills that record. The record keeps its settings, which may be newer than
// the archive's.

func (im *Import) prepareInstanceRefill(ctx context.Context, view *raftstore.View, i *state.Instance, a adapt.Archive,
	by *api.EventRequestor) (operations.Task, error) {
	service := im.service.cfg.Instances
	after, err := view.TryClaim(state.DataClaim{ID: i.ID, MemberID: im.service.cfg.Member(), Root: i.ID})
	if err != nil {
		return nil, err
	}
	claimed, _ := after.Instance(i.ID)
	snaps, warnings, err := service.DraftRefill(after, claimed, a)
	if err != nil {
		return nil, err
	}
	content, err := im.prepareContent(ctx, view, after, i.ID, snaps, by)
	if err != nil {
		return nil, err
	}
	support.Warn(ctx, warnings)
	for _, p := range after.MarkedParts(i.ID) {
		if p.Volume != nil {
			const format = "the instance can start when its %s has data too: incus storage volume import %s FILE %s%s"
			support.Warn(ctx, []string{fmt.Sprintf(format, p, p.Pool, p.Name, api.ProjectFlag(p.Project))})
		}
	}
	return func(ctx context.Context, progress operations.Progress) error {
		im.meter.start(progress.Under(progressImport))
		return service.Refill(ctx, i.ID, content, by)
	}, nil
}

// volumeRecord returns the record without data that the archive of a custom volume fills; nil if there is none. Several members may
// have had a volume of that name, so the archive's origin decides, unless the user has chosen another name.
func (im *Import) volumeRecord(view *raftstore.View, project string, at entities.VolumeAt) *state.Entity {
	candidates := view.Volumes(at.Pool, project, at.Name)
	if origin, ok := view.Entity(im.reader.Index.Origin.ID); ok && origin.Project == project && origin.Pool == at.Pool && !origin.Deleting {
		if slices.Contains(candidates, origin) || at.Name == im.Name() && (len(candidates) > 0 || view.LacksData(origin.ID)) {
			candidates = []*state.Entity{origin}
		}
	}
	if own := slices.IndexFunc(candidates, func(e *state.Entity) bool { return e.Home() == im.service.cfg.Member() }); own >= 0 {
		candidates = candidates[own : own+1]
	}
	if n := slices.IndexFunc(candidates, func(e *state.Entity) bool { return view.LacksData(e.ID) }); n >= 0 {
		return candidates[n]
	}
	return nil
}

func (im *Import) prepareVolumeRefill(ctx context.Context, view *raftstore.View, record *state.Entity, contentType string,
	by *api.EventRequestor) (operations.Task, error) {
	if contentType != record.Type {
		return nil, api.Errorf(api.BadRequest, "The archive has a %.40s volume, and %q is a %s volume without data",
			contentType, record.Name, record.Type).WithHint("import it under another name")
	}
	after, err := view.TryClaim(state.DataClaim{ID: record.ID, MemberID: im.service.cfg.Member()})
	if err != nil {
		return nil, err
	}
	snaps, err := im.draftVolumeSnapshots(view.PoolDriver(record.Pool), contentType)
	if err != nil {
		return nil, err
	}
	content, err := im.prepareContent(ctx, view, after, record.ID, snaps, by)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress operations.Progress) error {
		im.meter.start(progress.Under(progressImport))
		return im.service.cfg.Volumes.Refill(ctx, record.ID, content, by)
	}, nil
}

// prepareContent checks the archive against the record's pool and project, and warns of the effects of the claim. after is the
// view with that claim.
func (im *Import) prepareContent(ctx context.Context, view *raftstore.View, after *state.View, id string, snaps []state.Snapshot,
	by *api.EventRequestor) (refill.Content, error) {
	p, _ := after.Subject(id)
	if err := im.checkStreams(view, p.Project, p.Pool, by); err != nil {
		return refill.Content{}, err
	}
	if err := after.PermitSnapshots(p.Project, p.Pool, p.Size, len(snaps)); err != nil {
		return refill.Content{}, err
	}
	warnings := []string{fmt.Sprintf("the %s exists without data: it gets the archive's files and snapshots, and keeps its settings", p)}
	for _, now := range after.RecordsWithoutData() {
		if old, _ := view.Subject(now.ID); old.MemberID != now.MemberID && !view.IsLimited(by) {
			text := fmt.Sprintf("this member claims the %s from %s", old, view.MemberName(old.MemberID))
			if now.Name != old.Name {
				text += fmt.Sprintf(" as %q, because its name is taken here", now.Name)
			}
			warnings = append(warnings, text)
		}
	}
	support.Warn(ctx, slices.Concat(warnings, im.reader.Warnings, im.adjustSnapshots(view, snaps)))
	return refill.Content{Snapshots: snaps, Create: func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
		v.EnforceSize = view.LimitsDisk(p.Project, p.Pool)
		return im.fill(ctx, pool, v, snaps)
	}}, nil
}
