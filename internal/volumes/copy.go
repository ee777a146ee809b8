package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/entities"
	"incusd/internal/raftstore"
	"incusd/internal/snapshots"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// A Source is the origin of a copy, on any member.
type Source struct {
	Volume *state.Entity
	// Snapshot is nil to copy the volume itself.
	Snapshot *state.Snapshot
	// VolumeOnly omits the volume's snapshots. ExcludeOlder makes a refresh skip those older than the copy's newest.
	VolumeOnly, ExcludeOlder bool
}

func (from Source) hasSnapshots() bool { return from.Snapshot == nil && !from.VolumeOnly }

// A Task is the asynchronous part of a request. It reports the amount transferred to progress.
type Task func(ctx context.Context, progress func(string)) error

// PrepareCopy validates a new volume on this member as a copy. It gets the source's configuration and description unless post
// has a configuration. If the Task fails or is interrupted, nothing is left.
func (s *Service) PrepareCopy(ctx context.Context, view *raftstore.View, from Source, at entities.VolumeAt, post api.StorageVolumesPost, by *api.EventRequestor) (Task, error) {
	if err := checkSource(view.View, from, post.ContentType); err != nil {
		return nil, err
	}
	post.ContentType, post.StorageVolumePut = from.Volume.Type, settingsOfCopy(from, view.PoolDriver(at.Pool), post.StorageVolumePut)
	create, err := s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, by)
	if err != nil {
		return nil, err
	}
	var originals []*state.Snapshot
	if from.hasSnapshots() {
		originals = view.Snapshots(from.Volume.ID)
	}
	return func(ctx context.Context, progress func(string)) error {
		return create(ctx, func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
			t := transfer{s, from.Volume, pool, progress}
			if err := t.copySnapshots(ctx, originals, v, by); err != nil {
				return err
			}
			return t.copy(ctx, from.Snapshot, v)
		})
	}, nil
}

func checkSource(view *state.View, from Source, contentType string) error {
	if home, ok := view.Member(from.Volume.Home()); !ok || home.Offline {
		return errOffline(view, from.Volume)
	}
	if contentType != "" && contentType != from.Volume.Type {
		return api.Errorf(api.BadRequest, "A %s volume cannot be copied to a %s volume", from.Volume.Type, contentType)
	}
	return from.Volume.CheckFilled()
}

// settingsOfCopy returns the requested settings, or else the source's. Clients repeat the source's keys, so those that
// belong to another driver are dropped.
func settingsOfCopy(from Source, driver string, put api.StorageVolumePut) api.StorageVolumePut {
	config, description := from.Volume.Config, from.Volume.Description
	if from.Snapshot != nil {
		config, description = from.Snapshot.Config, from.Snapshot.Description
	}
	if put.Config == nil {
		put.Config, put.Description = config, cmp.Or(put.Description, description)
	}
	portable := storage.PortableConfig(driver, from.Volume.Type, put.Config)
	put.Config = maps.Clone(put.Config)
	maps.DeleteFunc(put.Config, func(key, value string) bool { return value == config[key] && portable[key] == "" })
	return put
}

// copySnapshots records and writes the snapshots of a volume that is being created.
func (t transfer) copySnapshots(ctx context.Context, originals []*state.Snapshot, v storage.Volume, by *api.EventRequestor) error {
	var copies []state.Snapshot
	for _, snap := range originals {
		copies = append(copies, snapshots.CopyOf(snap))
	}
	if err := t.cfg.Snapshots.AddInitial(ctx, v.ID, copies, by); err != nil {
		return err
	}
	for n, snap := range originals {
		err := t.copy(ctx, snap, v.Snapshot(copies[n].ID))
		if t.isGone(ctx, snap, err) {
			err = t.cfg.Snapshots.Delete(ctx, state.SnapshotParent{ID: v.ID, Pool: t.pool.Name}, &copies[n], nil)
		}
		if err != nil {
			return fmt.Errorf("copy snapshot %q: %w", snap.Name, err)
		}
	}
	return nil
}

// isGone reports whether the copy of a snapshot has failed because that has expired or was deleted meanwhile.
func (t transfer) isGone(ctx context.Context, snap *state.Snapshot, failure error) bool {
	if !errors.Is(failure, api.NotFound) {
		return false
	}
	view, err := t.cfg.Store.Read(ctx)
	if err != nil {
		return false
	}
	now, ok := view.Snapshot(snap.ID)
	return !ok || now.Phase == state.SnapshotDeleting
}

// PrepareRefresh validates replacing the content of a volume of this member with the source's. The volume keeps its settings
// and its own snapshots. The Task copies the missing snapshots, then replaces the content as Restore does, and only then
// deletes the copies of snapshots that the source has lost.
func (s *Service) PrepareRefresh(view *state.View, from Source, target *state.Entity, by *api.EventRequestor) (Task, error) {
	if from.Volume.ID == target.ID {
		return nil, api.Errorf(api.BadRequest, "A storage volume cannot be a copy of itself")
	}
	if err := cmp.Or(checkSource(view, from, target.Type), s.CheckIdle(view, target, "refresh")); err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress func(string)) error {
		h, err := s.openExclusive(ctx, target.ID, "refresh")
		if err != nil {
			return err
		}
		defer h.Close()
		h.unpin()
		return transfer{s, from.Volume, h.Pool, progress}.refresh(ctx, from, h, by)
	}, nil
}

func (t transfer) refresh(ctx context.Context, from Source, h *Handle, by *api.EventRequestor) (err error) {
	var missing, outdated []*state.Snapshot
	if from.hasSnapshots() {
		if missing, outdated, err = snapshots.PlanRefresh(h.View, from.Volume.ID, h.Row.ID, from.ExcludeOlder); err != nil {
			return err
		}
	}
	add := func(snap *state.Snapshot) error {
		row := snapshots.CopyOf(snap)
		err := t.cfg.Snapshots.Add(ctx, h.parent(), row, by, func() error { return t.copy(ctx, snap, h.Volume.Snapshot(row.ID)) })
		if err == nil || t.isGone(ctx, snap, err) {
			return nil
		}
		return fmt.Errorf("copy snapshot %q: %w", snap.Name, err)
	}
	var postponed []*state.Snapshot // an outdated copy still has the name
	for _, snap := range missing {
		if _, taken := h.View.SnapshotNamed(h.Row.ID, snap.Name); taken {
			postponed = append(postponed, snap)
		} else if err := add(snap); err != nil {
			return err
		}
	}
	next := h.Volume
	next.Replace = true
	if err := t.copy(ctx, from.Snapshot, next); err != nil {
		return err
	}
	for _, snap := range outdated {
		if err := t.cfg.Snapshots.Delete(ctx, h.parent(), snap, by); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	for _, snap := range postponed {
		if err := add(snap); err != nil {
			return err
		}
	}
	return nil
}
