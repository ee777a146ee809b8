package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// ErrSizeExceeded is the detail of the error for content that does not fit into the size of its volume; see FillLimit.
const ErrSizeExceeded api.Detail = "volume_size_exceeded"

// A FillLimit says on which pools CreateVolume stops a Filler whose files outgrow the volume's size. It is for a Filler that cannot
// know beforehand how much space its files take. The zero value stops none.
//
// The limit applies to the space that the pool reports, so holes, hard links and compression count as they do in a running container.
type FillLimit int

const (
	// LimitLikePool applies the size if the pool limits the size of its volumes.
	LimitLikePool FillLimit = iota + 1
	// LimitAlways also applies the size on a pool that ignores it otherwise.
	LimitAlways
)

const (
	// metadataRate is the space that a Filler is assumed to take per second, in bytes, for inodes and attributes. It announces neither.
	metadataRate = 32 * mebibyte
	// A Filler may exceed the size by 1/excessShare of it, or by minExcess bytes, before it is stopped. A nearly full volume would
	// otherwise be flushed after every write.
	excessShare = 32
	minExcess   = mebibyte
)

// limitFill returns fill under the FillLimit of v, the volume that it fills.
func (m *Manager) limitFill(d driver, p Pool, v Volume, fill Filler) Filler {
	if v.FillLimit == 0 || v.FillLimit == LimitLikePool && !d.Features(p).LimitsSize {
		return fill
	}
	return func(ctx context.Context, dir string) error {
		_, capacity, err := d.VolumeUsage(ctx, p, v)
		if err != nil {
			return err
		}
		if capacity > 0 { // the volume is a file system of that size
			return explainOwnDiskFull(fill(ctx, dir), dir)
		}
		size, err := v.quota(p)
		if err != nil {
			return err
		}
		if size == 0 {
			return fill(ctx, dir)
		}
		meter := &fillMeter{size: int64(size), measuredAt: time.Now()}
		meter.usage = func() (int64, error) { return m.filledSpace(ctx, d, p, v, dir) }
		guard := reserve.FromContext(ctx)
		guard.SetLimit(meter.spend)
		defer guard.SetLimit(nil)
		if err := fill(ctx, dir); err != nil {
			return err
		}
		return meter.measure()
	}
}

func errSizeExceeded() error {
	return api.Errorf(api.DiskFull, "The files do not fit into the size of the volume").WithDetail(ErrSizeExceeded).
		WithHint("choose a larger size")
}

// explainOwnDiskFull tells a lack of space in the volume's own file system, which is mounted at dir, from one in the pool below.
func explainOwnDiskFull(failure error, dir string) error {
	if !errors.Is(failure, api.DiskFull) {
		return failure
	}
	// A file system that has refused a write may free its reservations afterwards.
	if space, err := durable.SpaceOf(dir); err == nil && (space.NoInodes || space.Free < space.Total/8) {
		return errSizeExceeded()
	}
	return failure
}

// treeSize returns the bytes that a directory tree of any depth takes.
func (h host) treeSize(ctx context.Context, dir string) (size int64, err error) {
	out, err := h.run(ctx, "du", "--summarize", "--block-size=1", dir)
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscan(out, &size)
	return size, err
}

// filledSpace returns the bytes that a volume takes while it is being filled at dir, including its unflushed data.
func (m *Manager) filledSpace(ctx context.Context, d driver, p Pool, v Volume, dir string) (used int64, err error) {
	if !d.Features(p).LimitsSize {
		return m.host.treeSize(ctx, dir)
	}
	// The volume has no quota yet. To plan one, the driver flushes the pool and brings its accounting up to date.
	if _, err := d.PlanResize(ctx, p, v); errors.Is(err, api.ConfigInvalid) {
		return 0, errSizeExceeded()
	} else if err != nil {
		return 0, err
	}
	used, _, err = d.VolumeUsage(ctx, p, v)
	return used, err
}

// A fillMeter compares a volume with its size while it is being filled. A measurement is costly, so the meter takes one only when the
// volume may have outgrown its size. All amounts are in bytes.
type fillMeter struct {
	size  int64
	usage func() (int64, error)

	// used is the result of the latest measurement, and announced what the Filler has announced since.
	used, announced int64
	measuredAt      time.Time
}

// spend accounts for n bytes that the Filler writes.
func (f *fillMeter) spend(n int64) error {
	f.announced += n
	metadata := int64(time.Since(f.measuredAt)/time.Second) * metadataRate
	if f.used+f.announced+metadata-f.size <= max(f.size/excessShare, minExcess) {
		return nil
	}
	err := f.measure()
	f.announced = n // they may be written after the measurement
	return err
}

func (f *fillMeter) measure() error {
	used, err := f.usage()
	if err != nil {
		return err
	}
	if used > f.size {
		return errSizeExceeded()
	}
	f.used, f.measuredAt = used, time.Now()
	return nil
}
