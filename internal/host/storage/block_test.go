package storage

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

func blockVolume(name, size string) Volume {
	return sized(Volume{Project: "default", Name: name, ContentType: api.VolumeBlock}, size)
}

// diskImage returns 4 MiB of zeros with a text at both ends.
func diskImage(text string) []byte {
	image := make([]byte, 4<<20)
	copy(image, text)
	copy(image[len(image)-len(text):], text)
	return image
}

// requireImage checks that a block volume has an image, followed by zeros up to its size.
func requireImage(t *testing.T, m *Manager, p Pool, v Volume, image []byte, size int) {
	t.Helper()
	must(t, m.ReadVolume(t.Context(), p, v, nil, func(path string) error {
		got, err := os.ReadFile(path)
		if len(got) != size || !bytes.HasPrefix(got, image) || bytes.Count(got[len(image):], []byte{0}) != size-len(image) {
			t.Errorf("%s has %d bytes, beginning with %.8q; want %d with %.8q", v.path(), len(got), got, size, image)
		}
		var s unix.Stat_t
		if must(t, unix.Stat(path, &s)); s.Blocks*512 > 1<<20 {
			t.Errorf("%s has %d sectors allocated", v.path(), s.Blocks)
		}
		return err
	}))
}

// overwrite writes an image into an existing block volume.
func overwrite(t *testing.T, m *Manager, p Pool, v Volume, image []byte) {
	t.Helper()
	path, err := m.drivers[p.Driver].BlockPath(t.Context(), p, v)
	must(t, err)
	must(t, writeImage(t.Context(), path, int64(len(image)), bytes.NewReader(image)))
}

func TestConformanceBlockVolumesAreSnapshottedAndCopied(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, other := t.Context(), otherPool(t, m)
		v, one, two := blockVolume("v", ""), diskImage("one"), diskImage("two")
		requireError(t, m.CreateBlockVolume(ctx, p, blockVolume("v", "1MiB"), 5<<20, nil), api.ConfigInvalid, "the disk image has")
		if err := m.CreateBlockVolume(ctx, p, v, 4<<20, bytes.NewReader(one[1:])); !errors.Is(err, errInterrupted) {
			t.Errorf("a truncated image: %v", err)
		}
		must(t, m.CreateBlockVolume(ctx, p, v, 4<<20, bytes.NewReader(one)))
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		overwrite(t, m, p, v, two)
		must(t, m.CloneVolume(ctx, p, v, blockVolume("clone", "8MiB")))
		requireImage(t, m, p, blockVolume("clone", ""), two, 8<<20)

		grown := sized(v, "8MiB")
		must(t, m.UpdateVolume(ctx, p, v, grown))
		must(t, m.RestoreVolume(ctx, p, grown, "one"))
		must(t, copyVolume(ctx, m, p, grown, other, v))
		requireImage(t, m, other, v, one, 8<<20)
		must(t, copyVolume(ctx, m, other, v, p, v.Snapshot("imported")))
		must(t, m.DeleteVolume(ctx, p, v))
		requireImage(t, m, p, v.Snapshot("one"), one, 4<<20)
		requireImage(t, m, p, v.Snapshot("imported"), one, 8<<20)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}
