package instances

import (
	"cmp"
	"context"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A Capture is the root volume of an instance and some of its custom volumes at one moment. It does not depend on the instance,
// which may be stopped, moved or deleted meanwhile.
type Capture struct {
	// View and Row describe the instance at that moment.
	View *state.View
	Row  *state.Instance
	// Frozen is how long containers were frozen; 0 if none was.
	Frozen  time.Duration
	Root    storage.Captured
	Volumes []CapturedVolume
	// Close deletes the captured data. It must be called, and may be called more than once.
	Close func()
}

// A CapturedVolume is a custom volume in a Capture.
type CapturedVolume struct {
	Row *state.Entity
	storage.Captured
}

// Capture captures an instance of this member with the attached custom volumes that include selects, or with all if that is nil.
// It waits for any operation on the instance, and requests wait for it. It is linearizable. See storage.Manager.Capture.
func (s *Service) Capture(ctx context.Context, id string, include func(*state.Entity) bool) (*Capture, error) {
	lock, err := s.runners.captureLock(ctx, id)
	if err != nil {
		return nil, err
	}
	defer lock.unlock()
	view, i, err := s.findOwned(ctx, id)
	if err == nil {
		err = cmp.Or(s.checkComplete(view, i), view.CheckNotMoving(id))
	}
	if err != nil {
		return nil, err
	}
	g, err := lock.openGroup(ctx, view, i, include, "backup")
	if err != nil {
		return nil, err
	}
	defer g.close()
	captured, release, err := s.cfg.Volumes.Capture(ctx, g.sources, g.freezer())
	if err != nil {
		return nil, err
	}
	c := &Capture{View: view, Row: i, Frozen: g.frozen, Root: captured[0], Close: release}
	for n, row := range g.volumes {
		c.Volumes = append(c.Volumes, CapturedVolume{Row: row, Captured: captured[n+1]})
	}
	return c, nil
}

// checkComplete refuses an instance whose volumes this member does not have, or not yet.
func (h *host) checkComplete(view *state.View, i *state.Instance) error {
	switch {
	case i.MemberID != h.cfg.Store.ID():
		return errOwnerAbsent(view, i)
	case i.Phase != state.InstanceCreated:
		return state.ErrInstanceBusy(opCreate)
	}
	return nil
}

// noVolumes selects none of the attached volumes.
func noVolumes(*state.Entity) bool { return false }

// A volumeGroup is the root volume of a locked instance with custom volumes that cannot be renamed, replaced or deleted.
type volumeGroup struct {
	instance *readLock
	purpose  string
	volumes  []*state.Entity
	// sources has the root volume, and then volumes.
	sources []storage.CaptureSource
	unlocks []func()
	frozen  time.Duration
}

// openGroup locks the attached custom volumes that include selects, or all if that is nil.
func (l *readLock) openGroup(
	ctx context.Context, view *state.View, i *state.Instance, include func(*state.Entity) bool, purpose string,
) (*volumeGroup, error) {
	root, err := l.r.rootVolume(view, i)
	if err != nil {
		return nil, err
	}
	exclude := func(ctx context.Context) (func(), error) { return l.r.sessions.keepOut(ctx, i.ID) }
	g := &volumeGroup{instance: l, purpose: purpose, sources: []storage.CaptureSource{{Pool: root.pool, Volume: root.volume, Exclude: exclude}}}
	for _, attached := range view.AttachedVolumes(i) {
		row, _ := view.Entity(attached.Parent)
		if include != nil && !include(row) {
			continue
		}
		if err := g.add(ctx, row); err != nil {
			g.close()
			return nil, err
		}
	}
	return g, nil
}

func (g *volumeGroup) add(ctx context.Context, row *state.Entity) error {
	cfg := g.instance.r.cfg
	unlock, err := cfg.VolumeLocks.Lock(ctx, row.ID, lock.Request{Mode: lock.Shared, Purpose: g.purpose})
	if err != nil {
		return err
	}
	g.unlocks = append(g.unlocks, unlock)
	latest := cfg.Store.Local()
	if now, ok := latest.Entity(row.ID); !ok || now.Deleting || now.Home() != row.Home() {
		return api.Errorf(api.Conflict, "The storage volume %q was moved or deleted meanwhile", row.Name).WithHint("try again")
	}
	if err := cmp.Or(row.CheckFilled(), latest.CheckStartable(row.ID)); err != nil {
		return err
	}
	pool, volume, err := cfg.LocalVolume(row)
	g.volumes = append(g.volumes, row)
	g.sources = append(g.sources, storage.CaptureSource{Pool: pool, Volume: volume})
	return err
}

func (g *volumeGroup) close() {
	for _, unlock := range g.unlocks {
		unlock()
	}
}

// freezer returns the storage.Freezer of the group. The lock keeps a stopped container from starting.
func (g *volumeGroup) freezer() storage.Freezer {
	r := g.instance.r
	if status, err := r.status(r.id); err == nil && status == api.Stopped && len(g.volumes) == 0 {
		return nil
	}
	return g.freeze
}

// freeze freezes the instance and all other users of its custom volumes.
func (g *volumeGroup) freeze(ctx context.Context) (thaw func(), err error) {
	q := &quiescence{runners: g.instance.r.set, own: g.instance, brief: true}
	if err := q.begin(ctx, g.volumes, g.purpose); err != nil {
		return nil, err
	}
	return func() {
		q.end()
		if !q.frozenAt.IsZero() {
			g.frozen = time.Since(q.frozenAt)
		}
	}, nil
}
