package storage

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
)

const (
	// chunkSize is the unit in which disk images are read.
	chunkSize = 1 << 20
	// holeSize is the smallest run of zeros that is not written. It is the default chunk of a thin pool.
	holeSize = 64 << 10
	// maxRounding is the most by which a driver rounds up the size of a block volume: the default extent of LVM.
	maxRounding = 4 * mebibyte
)

var zeroChunk [chunkSize]byte

func isZero(data []byte) bool { return bytes.Equal(data, zeroChunk[:len(data)]) }

// CreateBlockVolume is like CreateVolume, but fills a block volume, or a snapshot of one, with an image of size bytes.
// Zeros stay unallocated. Without a configured size, the volume has that of the image. An image that exceeds the
// configured size by more than a driver's rounding is refused with api.ConfigInvalid.
func (m *Manager) CreateBlockVolume(ctx context.Context, p Pool, v Volume, size int64, image io.Reader) error {
	if !v.isBlock() {
		return api.Errorf(api.ConfigInvalid, "A disk image needs a block volume")
	}
	v, err := sizedFor(v, size)
	if err != nil {
		return err
	}
	fill := func(ctx context.Context, path string) error { return writeImage(ctx, path, size, image) }
	return m.withVolume(ctx, p, v, func(d driver) error {
		return m.createGuarded(ctx, d, p, v, func(ctx context.Context, staging Volume) error {
			return d.CreateVolume(ctx, p, staging, fill)
		})
	})
}

// sizedFor returns a block volume with the size that it needs for an image.
func sizedFor(v Volume, imageSize int64) (Volume, error) {
	configured, err := sizeOf(v.Config, "size")
	switch size := uint64(imageSize); {
	case err != nil:
		return v, err
	case imageSize <= 0:
		return v, api.Errorf(api.BadRequest, "The disk image is empty")
	case configured == 0 || v.Kind == KindSnapshot:
		return v.withSize(size), nil
	case size > roundUp(configured, maxRounding):
		return v, api.Errorf(api.ConfigInvalid, "Invalid value for option %q: the disk image has %d bytes", "size", size).
			WithDetail(ErrSizeExceeded).WithHint("choose a larger size")
	default:
		return v.withSize(max(size, configured)), nil
	}
}

// sizedLike is sizedFor with the block volume from as the image.
func sizedLike(ctx context.Context, d VolumeDriver, p Pool, from, to Volume) (Volume, error) {
	path, err := d.BlockPath(ctx, p, from)
	if err != nil {
		return to, err
	}
	size, err := imageSize(path)
	if err != nil {
		return to, err
	}
	return sizedFor(to, size)
}

// imageSize returns the size of a device or an image file.
func imageSize(path string) (int64, error) {
	file, size, err := openImage(path)
	if err != nil {
		return 0, err
	}
	return size, file.Close()
}

// growBlockVolume gives a copy of a smaller block volume its own size.
func growBlockVolume(ctx context.Context, d driver, p Pool, v Volume) error {
	if v.Kind != KindCustom {
		return nil
	}
	resize, err := d.PlanResize(ctx, p, v)
	if err != nil || resize == nil || resize.To == resize.From {
		return err
	}
	return d.ResizeVolume(ctx, p, v, *resize)
}

// openImage opens a device or an image file for reading.
func openImage(path string) (file *os.File, size int64, err error) {
	if file, err = os.Open(path); err != nil {
		return nil, 0, err
	}
	if size, err = file.Seek(0, io.SeekEnd); err != nil {
		file.Close()
		return nil, 0, err
	}
	return file, size, nil
}

// writeImage durably writes an image to a device or file that reads as zeros.
func writeImage(ctx context.Context, path string, size int64, image io.Reader) (err error) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	guard := reserve.FromContext(ctx)
	guard.SetTarget(path)
	defer guard.SetTarget("")
	buffer := make([]byte, chunkSize)
	for at := int64(0); at < size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		chunk := buffer[:min(chunkSize, size-at)]
		if _, err := io.ReadFull(image, chunk); err != nil {
			return truncated(err)
		}
		for block := range slices.Chunk(chunk, holeSize) {
			if !isZero(block) {
				if err := guard.Spend(int64(len(block))); err != nil {
					return err
				}
				if _, err := file.WriteAt(block, at); err != nil {
					return err
				}
			}
			at += int64(len(block))
		}
	}
	return file.Sync()
}

var errInterrupted = errors.New("the file stream was interrupted")

// truncated reports the end of a stream, where more was expected, as such.
func truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errInterrupted
	}
	return err
}
