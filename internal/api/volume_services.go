package api

import (
	"context"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/volumes"
)

// Volumes works on the content of this member's custom volumes; see volumes.Service.
type Volumes interface {
	Files(ctx context.Context, id string) (io.ReadWriteCloser, error)
	CheckSnapshot(view *state.View, volume *state.Entity, requested string) (name string, err error)
	CreateSnapshot(ctx context.Context, id string, req snapshots.Request) (name string, err error)
	DeleteSnapshot(ctx context.Context, snap *state.Snapshot, by *api.EventRequestor) error
	CheckIdle(view *state.View, volume *state.Entity, verb string) error
	Restore(ctx context.Context, snap *state.Snapshot) error
	PrepareCopy(ctx context.Context, view *raftstore.View, from volumes.Source, at entities.VolumeAt, post api.StorageVolumesPost, by *api.EventRequestor) (volumes.Task, error)
	PrepareRefresh(view *state.View, from volumes.Source, target *state.Entity, by *api.EventRequestor) (volumes.Task, error)
	Serve(ctx context.Context, conn io.ReadWriteCloser, id, snapshot string, withSnapshots bool, progress func(string)) error
}

// VolumeSnapshots changes the rows of any member's snapshots; see snapshots.Service.
type VolumeSnapshots interface {
	Rename(ctx context.Context, snap *state.Snapshot, name string, by *api.EventRequestor) error
	Update(ctx context.Context, snap *state.Snapshot, description string, expiresAt time.Time, by *api.EventRequestor) error
}
