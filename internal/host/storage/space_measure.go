package storage

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// spaceValidity is how long a measurement of a pool is reused, because it may run tools.
	spaceValidity = time.Second
	// spaceTimeout is how long PoolSpace waits for a measurement. It then returns the previous one, unless that is older than maxSpaceAge.
	spaceTimeout = 500 * time.Millisecond
	maxSpaceAge  = time.Minute
)

// Space describes how full a pool is.
type Space struct {
	// Used and Free are in bytes. Neither includes the blocks that a file system keeps back.
	Used, Free int64
	// Others has whatever else the pool can run out of.
	Others []Resource
}

// A Resource is something that a pool needs to store more data.
type Resource struct {
	// Name is a metric's label. Description completes the sentence "The pool has used half of".
	Name, Description string
	// Remedy is the next step when the resource runs out.
	Remedy string
	// Ratio is the used part, from 0 to 1.
	Ratio float64
}

// Size returns the bytes that the pool can store.
func (s Space) Size() int64 { return s.Used + s.Free }

// Resources returns the space for data, and then the Others.
func (s Space) Resources() []Resource {
	data := Resource{"data", "its space", "delete files, snapshots or images, move an instance away, or enlarge the pool or its disk", 0}
	data.Ratio = ratio(uint64(s.Used), uint64(s.Size()))
	return append([]Resource{data}, s.Others...)
}

func ratio(used, total uint64) float64 {
	if total == 0 {
		return 0
	}
	return min(float64(used)/float64(total), 1)
}

// A spaceCache has the latest measurement of a pool. The zero value is empty.
type spaceCache struct {
	latest atomic.Pointer[measuredSpace]
	// outdated is true if the pool has been flushed since that measurement began.
	outdated atomic.Bool
	// pending keeps the measurements of a pool whose disk hangs from piling up.
	pending singleflight.Group
}

type measuredSpace struct {
	Space
	at time.Time
}

func (c *spaceCache) invalidate() { c.outdated.Store(true) }

// within returns the latest measurement, unless it is older than age.
func (c *spaceCache) within(age time.Duration) (space Space, known bool) {
	if latest := c.latest.Load(); latest != nil && time.Since(latest.at) < age {
		return latest.Space, true
	}
	return Space{}, false
}

// PoolSpace measures a pool, unless it is unavailable. It blocks for spaceTimeout at most, whatever the disk does.
func (m *Manager) PoolSpace(ctx context.Context, p Pool) (space Space, known bool) {
	cache := &m.proberOf(p).space
	measured := cache.pending.DoChan("", func() (any, error) {
		ctx := context.WithoutCancel(ctx) // the result serves the next call
		return nil, m.inspect(ctx, p, func(driver) error {
			_, err := m.recentSpace(ctx, p)
			return err
		})
	})
	select {
	case result := <-measured:
		if result.Err != nil {
			return Space{}, false
		}
	case <-time.After(spaceTimeout):
	case <-ctx.Done():
	}
	return cache.within(maxSpaceAge)
}

// recentSpace returns the space of a pool that is present, as of spaceValidity ago at most.
func (m *Manager) recentSpace(ctx context.Context, p Pool) (Space, error) {
	cache := &m.proberOf(p).space
	outdated := cache.outdated.Swap(false)
	if space, known := cache.within(spaceValidity); known && !outdated {
		return space, nil
	}
	space, err := m.measureSpace(ctx, p)
	if err == nil {
		cache.latest.Store(&measuredSpace{space, time.Now()})
	}
	return space, err
}

func (m *Manager) measureSpace(ctx context.Context, p Pool) (Space, error) {
	resources, err := m.drivers[p.Driver].PoolResources(ctx, p)
	if err != nil {
		return Space{}, err
	}
	features, used, total := m.features(p), resources.Space.Used, resources.Space.Total
	free := total - min(used, total)
	if features.Root != "" {
		if free, err = freeSpace(features.Root); err != nil {
			return Space{}, err
		}
	}
	space := Space{Used: int64(used), Free: int64(free)}
	add := func(name, description, remedy string, ratio float64) {
		if ratio > 0 {
			space.Others = append(space.Others, Resource{name, description, remedy, ratio})
		}
	}
	add("inodes", "its inodes", "delete files or snapshots, or enlarge the file system", ratio(resources.Inodes.Used, resources.Inodes.Total))
	add("metadata", "its btrfs metadata space", "enlarge the pool, delete snapshots, or run btrfs balance start -dusage=50 "+features.Root,
		m.kernel.btrfsMetadataRatio(readBtrfsDevices(features.Root)))
	var data, metadata float64
	for _, thin := range m.proberOf(p).currentStack().thinPools(ctx, m.host.run) {
		data, metadata = max(data, thin.data), max(metadata, thin.metadata)
	}
	add("thin_metadata", "the metadata space of its thin pool", "run lvextend --poolmetadatasize for the thin pool", metadata)
	if !features.FormatsVolumes { // otherwise the thin pool is the pool's space
		add("thin_data", "the thin pool below it", "run lvextend for the thin pool, or fstrim for its volumes", data)
	}
	return space, nil
}

// btrfsMetadataRatio returns the used part of the metadata chunks that a btrfs has or can still allocate. It returns 0 for another
// file system, and for a btrfs whose chunks mix data and metadata.
func (k kernelFiles) btrfsMetadataRatio(b btrfsDevices) float64 {
	read := func(name string) uint64 {
		n, _ := strconv.ParseUint(readLine(k.path("sys/fs/btrfs", b.fsid, "allocation", name)), 10, 64)
		return n
	}
	total := read("metadata/total_bytes")
	if total == 0 {
		return 0
	}
	copies := max(read("metadata/disk_total")/total, 1)
	return ratio(read("metadata/bytes_used")+read("global_rsv_size"), total+b.unallocated/copies)
}
