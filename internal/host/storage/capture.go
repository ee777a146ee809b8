package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	"incusd/internal/durable"
)

// A CaptureSource is a container or custom volume that is captured together with others.
type CaptureSource struct {
	Pool   Pool
	Volume Volume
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

// A Freezer stops all writers of a group of volumes until thaw is called.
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
	if err = g.take(ctx, freeze); err == nil {
		captured, err = g.open(ctx)
	}
	if err != nil {
		g.close()
		return nil, nil, withReason(err)
	}
	return captured, sync.OnceFunc(g.close), nil
}

// CreateSnapshots is CreateSnapshot for volumes at one moment, which it captures as Capture does. ids correspond to sources.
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
	return withReason(g.take(ctx, freeze))
}

// A capture is a snapshot or a copy of a volume that is being taken. to has its staging name.
type capture struct {
	driver   driver
	pool     Pool
	from, to Volume
	// copy is nil unless the pool cannot snapshot the volume.
	copy *liveCopy
	// durable says that the result must survive a power failure once it has its final name.
	durable bool
	// asOf is the delta.Options.AsOf of a snapshot.
	asOf time.Time
}

func (c *capture) result() Volume { return c.to.withSuffix("") }

// A groupSnapshotter is a Snapshotter that fixes the content of several volumes in one short step, and creates the usable
// snapshots afterwards. DeleteVolume of capture.to removes the remains of both steps.
type groupSnapshotter interface {
	Capture(ctx context.Context, group []*capture) error
	CompleteCapture(ctx context.Context, c *capture) error
}

// A captureGroup is one call of Capture or CreateSnapshots.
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
		g.captures = append(g.captures, &capture{driver: d, pool: source.Pool, from: source.Volume})
	}
	return g, nil
}

func (g *captureGroup) close() {
	for _, cleanup := range slices.Backward(g.cleanups) {
		cleanup()
	}
}

// take creates the volumes of all captures.
func (g *captureGroup) take(ctx context.Context, freeze Freezer) error {
	for _, c := range g.captures {
		if err := g.plan(ctx, c); err != nil {
			return err
		}
	}
	if err := g.checkSpace(ctx); err != nil {
		return err
	}
	if g.isAtomic() {
		return g.takeSnapshots(ctx, g.captures, func() {})
	}
	if err := g.prepareFreeze(ctx); err != nil {
		return err
	}
	resume, err := freeze(ctx)
	if err != nil {
		return err
	}
	thaw := sync.OnceFunc(resume)
	defer thaw()
	if err := g.updateCopies(ctx); err != nil {
		return err
	}
	return g.takeSnapshots(ctx, g.captures, thaw)
}

// plan decides whether a volume is captured by a snapshot or by a copy.
func (g *captureGroup) plan(ctx context.Context, c *capture) (err error) {
	defer g.volumes.Lock(volumeLockKey(c.pool, c.from))()
	if err := requireVolume(ctx, c.driver, c.pool, c.from); err != nil {
		return err
	}
	_, hasSnapshots := c.driver.(Snapshotter)
	if lvm, ok := c.driver.(*lvmDriver); ok && c.durable {
		hasSnapshots, err = lvm.canSnapshotThin(ctx, c.pool, c.from)
	} else if ok {
		hasSnapshots, err = lvm.canSendFromSnapshot(ctx, c.pool, c.from)
	}
	if err != nil || hasSnapshots {
		return err
	}
	return g.planCopy(ctx, c)
}

// isAtomic reports whether a single step of a driver captures all volumes.
func (g *captureGroup) isAtomic() bool {
	first := g.captures[0]
	switch d := first.driver.(type) {
	case *zfsDriver:
		return !slices.ContainsFunc(g.captures, func(c *capture) bool { return c.driver != d || d.zpool(c.pool) != d.zpool(first.pool) })
	case *btrfsDriver:
		return len(g.captures) == 1 && !g.NeedsFreeze(first.pool, first.from)
	}
	return len(g.captures) == 1 && first.copy == nil
}

// prepareFreeze does the work that would otherwise prolong the freeze: it copies the bulk of the volumes without snapshots, and
// writes out the dirty data of the others.
func (g *captureGroup) prepareFreeze(ctx context.Context) error {
	if err := g.precopy(ctx); err != nil {
		return err
	}
	for _, c := range g.captures {
		if c.copy != nil || c.from.isBlock() {
			continue
		}
		path, err := g.openContent(ctx, c.driver, c.pool, c.from)
		if err == nil {
			err = durable.SyncFS(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// open mounts the results.
func (g *captureGroup) open(ctx context.Context) ([]Captured, error) {
	captured := make([]Captured, len(g.captures))
	for n, c := range g.captures {
		path, err := contentPath(ctx, c.driver, c.pool, c.result())
		if _, isBtrfs := c.driver.(*btrfsDriver); err == nil && isBtrfs && !c.from.isBlock() {
			captured[n].Subvolumes, err = listSubvolumes(path, "")
		}
		if err != nil {
			return nil, err
		}
		captured[n].Path, captured[n].History = path, g.history(ctx, c, path)
	}
	return captured, nil
}

// takeSnapshots completes captures, the first one last. It calls thaw as soon as their content is fixed.
func (m *Manager) takeSnapshots(ctx context.Context, captures []*capture, thaw func()) error {
	err := m.fixContent(ctx, captures)
	thaw()
	for _, c := range slices.Backward(captures) {
		if err == nil {
			err = m.completeCapture(ctx, c)
		}
	}
	if err != nil {
		for _, c := range captures {
			err = withCleanupError(err, m.deleteVolume(context.WithoutCancel(ctx), c.driver, c.pool, c.to))
		}
	}
	return err
}

// fixContent is the part of taking snapshots that needs the freeze.
func (m *Manager) fixContent(ctx context.Context, captures []*capture) (err error) {
	var keys []string
	for _, c := range captures {
		keys = append(keys, volumeLockKey(c.pool, c.from), volumeLockKey(c.pool, c.result()))
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		defer m.volumes.Lock(key)()
	}
	groups := map[groupSnapshotter][]*capture{}
	for _, c := range captures {
		if c.copy != nil {
			continue
		}
		switch d := c.driver.(type) {
		case groupSnapshotter:
			groups[d] = append(groups[d], c)
		case Snapshotter:
			err = d.Snapshot(ctx, c.pool, c.from, c.to)
		case *lvmDriver:
			err = d.snapshotThin(ctx, c.pool, c.from, c.to)
		}
		if err != nil {
			return err
		}
	}
	for d, group := range groups {
		if err := d.Capture(ctx, group); err != nil {
			return err
		}
	}
	return nil
}

// completeCapture makes the result of fixContent a usable volume with its final name.
func (m *Manager) completeCapture(ctx context.Context, c *capture) (err error) {
	defer m.volumes.Lock(volumeLockKey(c.pool, c.result()))()
	if d, ok := c.driver.(groupSnapshotter); ok {
		err = d.CompleteCapture(ctx, c)
	} else if c.copy != nil && c.durable {
		err = flushVolume(c.copy.target)
	}
	if err == nil {
		err = c.driver.RenameVolume(ctx, c.pool, c.to, c.result())
	}
	if !c.durable {
		return err
	}
	return syncAfter(ctx, c.driver, c.pool, err)
}
