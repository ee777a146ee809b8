// Package refill finds the instances and custom volumes of this member that have a row but no data, and gives them their data.
//
// Invariants:
//
//   - A refill writes under a name that no row uses: a new root ID, or Entity.RefillName. One step then makes the data the
//     record's: a command for an instance, and a rename for a custom volume. After a crash before that step, the data are deleted.
//   - Nothing else is deleted or overwritten. Data that have no row any more are left to package catalog, which reports them.
//
// The callers lock the instance or volume. The package knows nothing of archives, HTTP or containers.
package refill

import (
	"context"
	"fmt"
	"sync/atomic"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
)

// Failpoints. Each is named after the step that precedes it.
const (
	PointClaimed = "refill.claimed" // the record is this member's
	PointWritten = "refill.written" // the data are complete, under their temporary name
	PointRenamed = "refill.renamed" // a custom volume has its name, and its row is still marked
)

// Storage lists, renames and deletes the volumes in this member's pools; *storage.Manager implements it.
type Storage interface {
	Volumes(ctx context.Context, p storage.Pool) ([]storage.Volume, error)
	UpdateVolume(ctx context.Context, p storage.Pool, before, next storage.Volume) error
	DeleteVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
}

// Config has the dependencies of a Service. All are required.
type Config struct {
	controller.Env
	Storage   Storage
	Snapshots *snapshots.Service
	// Pool returns a storage pool with this member's configuration.
	Pool func(name string) (storage.Pool, error)
}

// A Service marks and refills the records of this member.
type Service struct {
	cfg  Config
	wake controller.Signal
	// writing has a lock for each record that is being refilled, or cleaned up after a refill.
	writing lock.Mutex
	// surveying serializes the surveys. One would otherwise take the other's lock in writing for a refill, and skip that record.
	surveying lock.Mutex
	// surveyed is nil before the first survey.
	surveyed atomic.Pointer[outcome]
}

// New returns a Service. It marks nothing until Run or Survey is called.
func New(cfg Config) *Service { return &Service{cfg: cfg, wake: controller.NewSignal()} }

// Content is the data for a record.
type Content struct {
	// Snapshots are the rows of the snapshots that Create writes, oldest first. Each needs a new ID.
	Snapshots []state.Snapshot
	// Create creates v with its files, and the snapshots.
	Create func(ctx context.Context, p storage.Pool, v storage.Volume) error
}

// An Attempt gives one record its content, by the steps Claim, Write and Commit. It holds the record's lock until End.
type Attempt struct {
	s        *Service
	id, root string
	content  Content
	by       *api.EventRequestor
	unlock   func()

	// Write sets the remaining fields.
	claimed state.Subject
	pool    storage.Pool
	unpin   func()
}

// Begin waits for any other Attempt on a record. root is the ID of an instance's new root volume, which the caller deletes by ending
// the pending rebuild after a failure; it is empty for a custom volume.
func (s *Service) Begin(ctx context.Context, id, root string, content Content, by *api.EventRequestor) (*Attempt, error) {
	unlock, err := s.writing.LockContext(ctx, id)
	if err != nil {
		return nil, err
	}
	return &Attempt{s: s, id: id, root: root, content: content, by: by, unlock: unlock, unpin: func() {}}, nil
}

// End triggers the survey, which watches the claimed records, and cleans up after a failure.
func (a *Attempt) End() {
	a.unpin()
	a.unlock()
	a.s.Trigger()
}

// Claim makes the record this member's. It fails with api.Conflict if the record has data, or if this host has data in the place of
// a record that the claim concerns.
func (a *Attempt) Claim(ctx context.Context) error {
	s := a.s
	body := state.DataClaim{ID: a.id, MemberID: s.cfg.Store.ID(), Root: a.root}
	before, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	after, err := before.TryClaim(body)
	if err != nil {
		return err
	}
	pools := inventory{service: s}
	for _, p := range after.RecordsWithoutData() {
		if old, _ := before.Subject(p.ID); p.ID != body.ID && old.MemberID == p.MemberID {
			continue
		}
		present, err := pools.keys(ctx, p.Pool)
		if err != nil {
			return err
		}
		if present[volumeOf(p).Key()] {
			return api.Errorf(api.Conflict, "Storage pool %q of this member has data in the place of the %s", p.Pool, p).
				WithHint("they are left as they are; if the record does not get them within a minute, see incus admin recover list")
		}
	}
	return s.cfg.Propose(ctx, state.KindDataClaim, body, a.by)
}

// Write creates the data under their temporary name.
func (a *Attempt) Write(ctx context.Context) error {
	s := a.s
	if err := s.cfg.Failpoint.At(PointClaimed); err != nil {
		return err
	}
	view := s.cfg.Store.Local().View
	p, _ := view.Subject(a.id)
	pool, err := s.cfg.Pool(p.Pool)
	if err != nil {
		return err
	}
	if err := s.discardRemains(ctx, p); err != nil {
		return err
	}
	staged := stagedVolume(p, a.root)
	staged.EnforceSize = p.Instance != nil && view.LimitsDisk(p.Project, p.Pool)
	if p.Instance != nil {
		_, devices := view.Expand(p.Instance)
		_, disk := state.RootDisk(devices)
		staged.Config = map[string]string{"size": disk["size"]}
	}
	a.claimed, a.pool, a.unpin = p, pool, s.cfg.Snapshots.Pin(a.id)
	if err := s.addSnapshots(ctx, p, a.content.Snapshots, a.by); err != nil {
		return err
	}
	if err := a.content.Create(ctx, pool, staged); err != nil {
		return err
	}
	return s.cfg.Failpoint.At(PointWritten)
}

// Commit makes the data the record's.
func (a *Attempt) Commit(ctx context.Context) error {
	if a.claimed.Volume != nil {
		if err := a.s.rename(ctx, a.pool, a.claimed); err != nil {
			return err
		}
	}
	return a.s.cfg.Propose(ctx, state.KindDataRefill, state.DataRefill{ID: a.id, Generation: a.claimed.Generation, Root: a.root}, a.by)
}

// addSnapshots records snapshots as incomplete.
func (s *Service) addSnapshots(ctx context.Context, p state.Subject, rows []state.Snapshot, by *api.EventRequestor) error {
	for _, body := range state.SnapshotBatches(state.SnapshotAdd{Parent: p.ID, Generation: p.Generation}, rows) {
		for n := range body.Snapshots {
			body.Snapshots[n].Phase = state.SnapshotCreating
		}
		if err := s.cfg.Propose(ctx, state.KindSnapshotAdd, body, by); err != nil {
			return err
		}
	}
	return nil
}

// rename gives a complete custom volume its name. From then on the record has data: after a crash, the survey ends the mark.
func (s *Service) rename(ctx context.Context, pool storage.Pool, p state.Subject) error {
	staged := stagedVolume(p, "")
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	if !view.LacksData(p.ID) { // the survey cleans up only after marked records
		if err := s.cfg.Storage.DeleteVolume(ctx, pool, staged); err != nil {
			return err
		}
		return api.Errorf(api.Conflict, "The %s was deleted or created meanwhile", p)
	}
	p, _ = view.Subject(p.ID) // its size may have changed
	if err := s.cfg.Storage.UpdateVolume(ctx, pool, staged, volumeOf(p)); err != nil {
		return err
	}
	return s.cfg.Failpoint.At(PointRenamed)
}

// discardRemains deletes the temporary volume and the incomplete snapshots of a failed refill. The caller holds the record's lock.
func (s *Service) discardRemains(ctx context.Context, p state.Subject) error {
	wrap := func(err error) error { return fmt.Errorf("clean up after an earlier restore of the %s: %w", p, err) }
	pool, err := s.cfg.Pool(p.Pool)
	if err != nil {
		return wrap(err)
	}
	if p.Volume != nil {
		if err := s.cfg.Storage.DeleteVolume(ctx, pool, stagedVolume(p, "")); err != nil {
			return wrap(err)
		}
	}
	for _, snap := range s.cfg.Store.Local().UnsettledSnapshots(p.ID) {
		if err := s.cfg.Snapshots.Delete(ctx, p, snap, nil); err != nil {
			return wrap(err)
		}
	}
	return nil
}

// volumeOf returns the volume in which a record has its data. Of a root volume, only the name is set.
func volumeOf(p state.Subject) storage.Volume {
	if p.Instance != nil {
		return storage.ContainerVolume(p.Instance.Root())
	}
	return storage.Volume{ID: p.ID, Project: p.Project, Name: p.Name, ContentType: p.Volume.Type, Config: p.Config}
}

// stagedVolume returns the volume that a refill writes.
func stagedVolume(p state.Subject, root string) storage.Volume {
	if p.Instance != nil {
		return storage.ContainerVolume(root)
	}
	v := volumeOf(p)
	v.Name = p.Volume.RefillName()
	return v
}
