package storage

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/base/durable"
)

// A block device has a page cache of its own, which a sync of its pool does not write. Each write starts with room for a part of
// its data. That room is no multiple of the amount after which a mirror starts the writeback by itself.
func TestConformanceFullDiskUnderALoopFileStopsAWriteToABlockVolume(t *testing.T) {
	const size = payloadFiles * payloadFile
	data, err := io.ReadAll(io.LimitReader(noise(), size))
	must(t, err)
	image := filepath.Join(t.TempDir(), "image")
	must(t, os.WriteFile(image, data, 0o600))
	block := Volume{ID: "v", Project: "default", Name: "v", ContentType: api.VolumeBlock}.withSize(size)

	withDiskFixtures(t, 256*mebibyte, func(b *diskFixture) {
		if b.pool.Driver == "dir" { // it has no loop file
			return
		}
		content := &mirror{host: b.m.host, block: true}
		defer content.close()
		b.requireStopAtTheReserve("mirror", block, func(ctx context.Context, path string) error { return content.update(ctx, image, path) })
		b.requireStopAtTheReserve("disk image", block, func(ctx context.Context, path string) error { return writeImage(ctx, path, size, noise()) })
	})
}

// requireStopAtTheReserve requires that a write is refused, and that the data before the refusal leave the reserve free.
func (b *diskFixture) requireStopAtTheReserve(name string, v Volume, write Filler) {
	const reserved, room, slack = 32 * mebibyte, 10 * mebibyte, 2 * mebibyte
	d := b.m.drivers[b.pool.Driver]
	fill := func(ctx context.Context, path string) error {
		must(b.T, b.leaveFree(reserved+room))
		refusal := write(ctx, path)
		must(b.T, durable.Sync(path))
		if zfs, ok := d.(*zfsDriver); ok {
			mustRun(b.T, "zpool", "sync", zfs.zpool(b.pool))
		}
		space, err := durable.SpaceOf(b.disk)
		must(b.T, err)
		if space.Free < reserved-slack {
			b.Errorf("%s has left only %d KiB free", name, space.Free>>10)
		}
		return refusal
	}
	build := func(ctx context.Context, staging Volume) error { return d.CreateVolume(ctx, b.pool, staging, fill) }
	must(b.T, b.leaveFree(reserved+room))
	err := b.attemptOrResume(ingestion{name, func(ctx context.Context) error { return b.m.createGuarded(ctx, d, b.pool, v, build) }})
	requireError(b.T, err, api.DiskFull, "loop file")
	requireEmptyPool(b.T, b.m, b.pool)
}
