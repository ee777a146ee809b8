package storage

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/durable"
)

// Snapshots, copies, backups and transfers all fix the content of their volumes in the same steps: plan, passes over the volumes
// that have no snapshots, and fix. A transfer sends its passes (transfer_capture.go); the others copy them (capture_copy.go).

// A CaptureSource is a container or custom volume that is captured together with others.
type CaptureSource struct {
	Pool   Pool
	Volume Volume
	// Exclude, if set, keeps out the writers that no freeze stops until admit is called. It is called only before a volume is copied
	// by a means that they could redirect. If it fails, that means is not used.
	Exclude func(ctx context.Context) (admit func(), err error)
}

// Captured is the content of a volume at one moment. Nothing modifies it. A reader must not follow its symbolic links.
type Captured struct {
	// Path is a directory, or the device or image file of a block volume.
	Path string
	// Subvolumes has the relative paths of the nested btrfs subvolumes, each before those within it.
	Subvolumes []string
	// History says whether a reader may skip files. If two captures of one daemon have the same History, a regular file with the
	// same path, inode number, size, modification time and change time in both also has the same content.
	History string
}

// A Freezer stops all writers of a group of volumes until thaw is called. A nil Freezer says that no container uses them.
type Freezer = func(ctx context.Context) (thaw func(), err error)

// Capture fixes the content of volumes at one moment, in any pools. It calls freeze at most once, and not at all if one atomic
// snapshot covers the volumes. A volume without snapshots is copied while it is in use, so that only its last changes need the
// freeze; Capture fails with api.DiskFull if the pool has no room for that copy.
//
// The results are temporary volumes that do not depend on their sources. release deletes them, and so does MountPool after a
// crash. Until then their pools cannot be deleted or released. A snapshot keeps the inode numbers of its files, and the change
// times of those that have not changed recently.
func (m *Manager) Capture(ctx context.Context, sources []CaptureSource, freeze Freezer) (captured []Captured, release func(), err error) {
	g, err := m.openGroup(ctx, sources)
	if err != nil {
		return nil, nil, err
	}
	for _, c := range g.captures {
		temporary, discard := m.newTemporary(ctx, c.driver, c.pool, c.from)
		c.to = temporary.staging()
		g.cleanups = append(g.cleanups, discard)
		m.awaitWrites(ctx, c)
	}
	if err = m.complete(ctx, g.captures, g.take(ctx, freeze)); err == nil {
		captured, err = g.open(ctx)
	}
	if err != nil {
		g.close()
		return nil, nil, withReason(err)
	}
	return captured, sync.OnceFunc(g.close), nil
}

// CreateSnapshots takes snapshots of volumes, which it captures as Capture does. ids correspond to sources, and are new.
// The first snapshot is completed last, so after a crash all exist if that one does. After an error the caller deletes them.
func (m *Manager) CreateSnapshots(ctx context.Context, sources []CaptureSource, ids []string, freeze Freezer) error {
	g, err := m.openGroup(ctx, sources)
	if err != nil {
		return err
	}
	defer g.close()
	for n, c := range g.captures {
		c.to = c.from.Snapshot(ids[n]).staging()
		c.durable = true
		if err := c.to.validate(); err != nil {
			return err
		}
		m.temporary.Store(ids[n], nil) // no sweep takes it for the remains of a crash
		defer m.temporary.Delete(ids[n])
	}
	return withReason(m.complete(ctx, g.captures, g.take(ctx, freeze)))
}

// CopyVolume is CloneVolume for a source that may be in use, which it captures as Capture does.
func (m *Manager) CopyVolume(ctx context.Context, from CaptureSource, to Volume, freeze Freezer) error {
	return m.CopyVolumes(ctx, []CaptureSource{from}, []Volume{to}, freeze)
}

// CopyVolumes is CopyVolume for several sources at one moment. Each is copied to the volume at its position in to, in its own pool.
// The first copy is completed last. After an error, the others may be complete.
func (m *Manager) CopyVolumes(ctx context.Context, from []CaptureSource, to []Volume, freeze Freezer) error {
	for n := range from {
		if err := cmp.Or(to[n].validate(), requireSameContent(from[n].Volume, to[n])); err != nil {
			return err
		}
	}
	g, err := m.openGroup(ctx, from)
	if err != nil {
		return err
	}
	defer g.close()
	if len(from) == 1 && !m.NeedsFreeze(from[0].Pool, from[0].Volume) {
		freeze = nil
	}
	var createFrom func(n int) error
	createFrom = func(n int) error {
		if n == len(to) {
			return g.take(ctx, freeze)
		}
		c := g.captures[n]
		defer m.volumes.Lock(volumeLockKey(c.pool, to[n]))() // out of order, but no holder of a source's lock waits for a new volume
		return m.create(ctx, c.driver, c.pool, to[n], func(staging Volume) error {
			c.to, c.durable = staging, true
			return createFrom(n + 1)
		})
	}
	return withReason(createFrom(0))
}

// A capture is a snapshot or a copy of a volume that is being taken. to has its staging name.
type capture struct {
	driver   driver
	pool     Pool
	from, to Volume
	exclude  func(ctx context.Context) (admit func(), err error)
	// inPlace is set if the volume itself is read, because no snapshot of it can be taken.
	inPlace bool
	// copy is nil unless a volume that is read in place is copied in passes.
	copy *liveCopy
	// overflowed is set if the passes have run out of space, so that the volume is copied again during the freeze.
	overflowed bool
	// size is the space in bytes that a copy will take in its pool; 0 if unknown.
	size uint64
	// durable says that the result must survive a power failure once it has its final name.
	durable bool
	// asOf is the delta.Options.AsOf of a snapshot.
	asOf time.Time
}

func (c *capture) result() Volume { return c.to.withSuffix("") }

// isWritable reports whether the result is a volume with its own size and options, which only CreateVolume and CloneVolume apply.
func (c *capture) isWritable() bool { return c.to.Kind == KindContainer || c.to.Kind == KindCustom }

// plan decides whether a volume is captured by a snapshot, or read in place. The caller may have decided on the latter.
func (m *Manager) plan(ctx context.Context, c *capture) error {
	defer m.volumes.RLock(volumeLockKey(c.pool, c.from))()
	if err := requireVolume(ctx, c.driver, c.pool, c.from); err != nil {
		return err
	}
	d, ok := c.driver.(capturer)
	if !ok || c.inPlace {
		c.inPlace = true
		return nil
	}
	possible, err := d.CanCapture(ctx, c)
	c.inPlace = !possible
	return err
}

// fix fixes the content of volumes under one freeze: lastPass reads those that are read in place, and the others get snapshots.
// After an error the caller deletes the remains.
func (m *Manager) fix(ctx context.Context, captures []*capture, freeze Freezer, lastPass func() error) error {
	snapshots := slices.DeleteFunc(slices.Clone(captures), func(c *capture) bool { return c.inPlace })
	if freeze != nil {
		if err := m.flushSources(ctx, captures); err != nil {
			return err
		}
		thaw, err := freeze(ctx)
		if err != nil {
			return err
		}
		defer thaw()
	}
	if err := lastPass(); err != nil {
		return err
	}
	return m.takeSnapshots(ctx, snapshots)
}

// flushSources writes out the dirty data for which the snapshots would otherwise wait during the freeze.
func (m *Manager) flushSources(ctx context.Context, captures []*capture) error {
	for _, c := range captures {
		// A volume that is not frozen gains nothing, and would wait for the other volumes of a btrfs pool.
		if c.inPlace || c.from.isBlock() || len(captures) == 1 && !m.NeedsFreeze(c.pool, c.from) {
			continue
		}
		path, err := m.openContent(ctx, c.driver, c.pool, c.from)
		if err != nil {
			return err
		}
		if err := durable.SyncFS(path); err != nil {
			return err
		}
	}
	return nil
}

func (m *Manager) takeSnapshots(ctx context.Context, captures []*capture) error {
	var keys []string
	groups := map[capturer][]*capture{}
	for _, c := range captures {
		keys = append(keys, volumeLockKey(c.pool, c.from), volumeLockKey(c.pool, c.result()))
		d := c.driver.(capturer)
		groups[d] = append(groups[d], c)
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		defer m.volumes.Lock(key)()
	}
	for d, group := range groups {
		if err := d.Capture(ctx, group); err != nil {
			return err
		}
	}
	return nil
}

// captureEach is capturer.Capture for a driver that takes one snapshot at a time.
func captureEach(ctx context.Context, group []*capture, snapshot func(ctx context.Context, p Pool, from, to Volume) error) error {
	for _, c := range group {
		if err := snapshot(ctx, c.pool, c.from, c.to); err != nil {
			return err
		}
	}
	return nil
}

// complete gives the results of captures their final names, the first one last. If that fails, or if failure is not nil, it deletes
// the remains instead.
func (m *Manager) complete(ctx context.Context, captures []*capture, failure error) error {
	for _, c := range slices.Backward(captures) {
		if failure == nil {
			failure = m.completeCapture(ctx, c)
		}
	}
	if failure == nil {
		return nil
	}
	for _, c := range captures {
		failure = withCleanupError(failure, m.deleteVolume(context.WithoutCancel(ctx), c.driver, c.pool, c.to))
	}
	return failure
}

func (m *Manager) completeCapture(ctx context.Context, c *capture) error {
	defer m.volumes.Lock(volumeLockKey(c.pool, c.result()))()
	if !c.inPlace {
		if err := c.driver.(capturer).CompleteCapture(ctx, c); err != nil {
			return err
		}
	}
	err := c.driver.RenameVolume(ctx, c.pool, c.to, c.result())
	if !c.durable {
		return err
	}
	return syncAfter(ctx, c.driver, c.pool, err)
}

// A captureGroup is one call of Capture, CreateSnapshots or CopyVolumes.
type captureGroup struct {
	*Manager
	captures []*capture
	cleanups []func()
}

// openGroup is usePool for all pools of the sources, until the group is closed.
func (m *Manager) openGroup(ctx context.Context, sources []CaptureSource) (*captureGroup, error) {
	g, held := &captureGroup{Manager: m}, map[string]bool{}
	for _, source := range sources {
		d, err := m.driver(ctx, source.Pool)
		if err == nil && !held[source.Pool.Name] {
			held[source.Pool.Name] = true
			g.cleanups = append(g.cleanups, m.inUse.RLock(source.Pool.Name))
			err = m.checkPresent(ctx, d, source.Pool)
		}
		if err == nil {
			err = source.Volume.validate()
		}
		if err != nil {
			g.close()
			return nil, withReason(err)
		}
		g.captures = append(g.captures, &capture{driver: d, pool: source.Pool, from: source.Volume, exclude: source.Exclude})
	}
	return g, nil
}

func (g *captureGroup) close() {
	for _, cleanup := range slices.Backward(g.cleanups) {
		cleanup()
	}
}

// take creates the volumes of all captures under their staging names.
func (g *captureGroup) take(ctx context.Context, freeze Freezer) error {
	defer g.closeCopies() // an open file would keep a volume from being renamed or deleted
	for _, c := range g.captures {
		if err := g.plan(ctx, c); err != nil {
			return err
		}
		if err := g.planCopy(ctx, c, freeze == nil); err != nil {
			return err
		}
	}
	if err := g.checkSpace(ctx); err != nil {
		return err
	}
	if g.isAtomic() {
		freeze = nil
	}
	if freeze != nil {
		if err := g.precopy(ctx); err != nil {
			return err
		}
	}
	if err := g.fix(ctx, g.captures, freeze, func() error { return g.finishCopies(ctx) }); err != nil {
		return err
	}
	return g.syncCopies()
}

// isAtomic reports whether a single step of a driver captures all volumes.
func (g *captureGroup) isAtomic() bool {
	first := g.captures[0].driver
	if slices.ContainsFunc(g.captures, func(c *capture) bool { return c.inPlace || c.driver != first }) {
		return false
	}
	return first.(capturer).IsAtomic(g.captures)
}

// open mounts the results.
func (g *captureGroup) open(ctx context.Context) ([]Captured, error) {
	captured := make([]Captured, len(g.captures))
	for n, c := range g.captures {
		path, err := contentPath(ctx, c.driver, c.pool, c.result())
		if err == nil && c.driver.Features(c.pool).Subvolumes && !c.from.isBlock() {
			captured[n].Subvolumes, err = listSubvolumes(path, "")
		}
		if err != nil {
			return nil, err
		}
		captured[n].Path, captured[n].History = path, g.history(ctx, c, path)
	}
	return captured, nil
}
