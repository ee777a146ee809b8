package storage

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/host/storage/delta"
)

// Between btrfs pools that have both unpacked a container's image, the first state of the container is sent as its difference
// from that image, and then shares the image's data on the target. A fingerprint does not prove that two unpacked images are
// equal, since another release may have unpacked one of them, so the ends compare digests of the files.

// An imageBase is a temporary snapshot of an image volume, which may be deleted during a round.
type imageBase struct {
	Volume
	// digest is empty if the image is not usable.
	digest  string
	discard func()
}

// imageDigests caches the digests of image volumes.
type imageDigests struct {
	computing lock.Mutex // by volumeLockKey
	known     sync.Map   // an imageDigest, by volumeLockKey
}

// An imageDigest holds for the subvolume with a UUID as of a transaction.
type imageDigest struct {
	uuid    [16]byte
	changed uint64
	digest  string
}

// imagePath returns the directory of the image from which a volume was created, if a btrfs pool has that.
func imagePath(d driver, p Pool, v Volume) (path string, found bool) {
	features := d.Features(p)
	if !features.Subvolumes || ImageVolume(v.Image).validate() != nil {
		return "", false
	}
	path = ImageVolume(v.Image).pathIn(features.Root)
	return path, isSubvolumeRoot(path)
}

// sameOrigin reports whether two subvolumes descend from the same one: snapshots inherit the birth time of its top directory.
// The difference between unrelated subvolumes is larger than either.
func sameOrigin(a, b string) bool {
	var x, y unix.Statx_t
	err := errors.Join(unix.Statx(unix.AT_FDCWD, a, 0, unix.STATX_BTIME, &x), unix.Statx(unix.AT_FDCWD, b, 0, unix.STATX_BTIME, &y))
	return err == nil && x.Mask&y.Mask&unix.STATX_BTIME != 0 && x.Btime == y.Btime
}

// newImageBase captures an image. A failure is only logged, because the transfer works without the image.
func (m *Manager) newImageBase(ctx context.Context, d driver, p Pool, image Volume) *imageBase {
	b := &imageBase{}
	b.Volume, b.discard = m.newTemporary(ctx, d, p, image)
	root := d.Features(p).Root
	key, path := volumeLockKey(p, image), b.pathIn(root)
	unlock := m.volumes.RLock(key)
	err := requireVolume(ctx, d, p, image)
	if err == nil {
		err = snapshotTree(image.pathIn(root), path, true)
	}
	unlock()
	if err == nil {
		b.digest, err = m.imageDigests.of(ctx, key, path)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, api.NotFound) {
		m.cfg.Log.Warn("cannot use an image as the base of a transfer", "pool", p.Name, "fingerprint", image.ID, "err", err)
	}
	return b
}

// of returns the digest of a snapshot of the image volume with a key.
func (c *imageDigests) of(ctx context.Context, key, snapshot string) (string, error) {
	info, err := infoOf(snapshot)
	if err != nil {
		return "", err
	}
	defer c.computing.Lock(key)()
	cached, _ := c.known.Load(key)
	if known, ok := cached.(imageDigest); ok && known.uuid == info.parent && known.changed == info.changed {
		return known.digest, nil
	}
	digest, err := delta.Digest(ctx, snapshot, "rootfs") // the metadata and templates have the time of the unpacking
	if err == nil && info.changed < info.created {       // otherwise a later write may have the same transaction ID
		c.known.Store(key, imageDigest{info.parent, info.changed, digest})
	}
	return digest, err
}

// sendFromImage is sendNative with the image as the base.
func (s *sender) sendFromImage(ctx context.Context, o *outgoing, v Volume, state stateRef) error {
	path, found := imagePath(o.driver, o.Pool, o.Volume)
	if !o.offer.Image || !found {
		return errNotNative
	}
	d := o.driver
	if !sameOrigin(path, v.pathIn(d.Features(o.Pool).Root)) {
		return errNotNative
	}
	if err := s.conn.Send(request{Op: opImage, Target: o.position}); err != nil { // both ends compute their digests at once
		return err
	}
	image := s.newImageBase(ctx, d, o.Pool, ImageVolume(o.Volume.Image))
	s.cleanups = append(s.cleanups, image.discard)
	var remote response
	if err := s.conn.Receive(&remote); err != nil {
		return err
	}
	if image.digest == "" || image.digest != remote.BaseID {
		return errNotNative
	}
	return s.sendStream(ctx, o, d.(DeltaStreamer), sendBase{stateRef: stateRef{Image: true}, local: &image.Volume}, v, state)
}
