package storage

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func TestConformanceSendExcludesChangesAfterRelease(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		one, two := container("1"), container("2")
		var sent bytes.Buffer
		requireError(t, m.SendVolume(t.Context(), p, one, &sent, func() {}), api.NotFound, "aren't in the storage pool")
		must(t, m.CreateVolume(t.Context(), p, one, (&testImage{}).unpack))
		rootfs := filepath.Join(mountPath(t, m, p, one), "rootfs")
		write(t, filepath.Join(rootfs, "mine"))
		before := remainingVolumes(t, m, p)
		sent.Reset()
		free := false
		must(t, m.SendVolume(t.Context(), p, one, &sent, func() {
			free = true
			write(t, filepath.Join(rootfs, "later"))
			if images, err := m.Images(t.Context(), p); err != nil || strings.Join(images, " ") != fingerprint {
				t.Errorf("while it is sent, the pool has the images %v, %v", images, err)
			}
		}))
		if free != m.AtomicSnapshots(p) {
			t.Errorf("released: %v", free)
		}
		if after := remainingVolumes(t, m, p); len(after) != len(before) {
			t.Errorf("there were %v, and are %v", before, after)
		}
		whole := bytes.Clone(sent.Bytes())
		must(t, m.ReceiveVolume(t.Context(), p, two, &sent))
		if got := names(t, filepath.Join(mountPath(t, m, p, two), "rootfs")); got != "bin mine" {
			t.Errorf("the copy has %s", got)
		}
		requireOwner(t, filepath.Join(mountPath(t, m, p, two), "rootfs", "bin", "su"), 7, 8, 0o4755)

		if err := m.ReceiveVolume(t.Context(), p, container("3"), bytes.NewReader(whole[:len(whole)-1])); err == nil {
			t.Error("a truncated stream was accepted")
		}
		_, err := m.MountVolume(t.Context(), p, container("3"))
		requireError(t, err, api.NotFound, "aren't in the storage pool")
	})
}

func TestSendFailsIfTheVolumeIsDeletedMeanwhile(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver != "dir" {
			return
		}
		must(t, m.CreateVolume(t.Context(), p, container("1"), (&testImage{}).unpack))
		at := mountPath(t, m, p, container("1"))
		once := deleting(func() { must(t, os.Rename(at, at+stagingSuffix)) })
		if err := m.SendVolume(t.Context(), p, container("1"), &once, nil); err == nil {
			t.Error("they are sent as if nothing was missing")
		}
	})
}

// deleting is a writer that calls itself before the first write.
type deleting func()

func (d *deleting) Write(p []byte) (int, error) {
	if *d != nil {
		(*d)()
		*d = nil
	}
	return len(p), nil
}

func TestConformanceMountingAPoolDeletesOnlyAbandonedSnapshots(t *testing.T) {
	withPools(t, []string{"btrfs", "zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, d := t.Context(), container("1"), m.drivers[p.Driver]
		must(t, m.CreateVolume(ctx, p, v, (&testImage{}).unpack))
		mountPath(t, m, p, v)
		before := remainingVolumes(t, m, p)
		// Every release has used these names.
		for _, abandoned := range []Volume{{Kind: kindTemporary, ID: "copy-WHOLE"}, {Kind: kindTemporary, ID: "copy-HALF", suffix: stagingSuffix}} {
			must(t, d.(Snapshotter).Snapshot(ctx, p, v, abandoned))
			_, err := d.MountVolume(ctx, p, abandoned)
			must(t, err)
		}
		if images, err := m.Images(ctx, p); err != nil || !slices.Equal(images, []string{fingerprint}) {
			t.Errorf("images: %v, %v", images, err)
		}
		var stream bytes.Buffer
		must(t, m.SendVolume(ctx, p, v, &stream, func() { must(t, m.MountPool(ctx, p)) }))
		if after := remainingVolumes(t, m, p); !slices.Equal(after, before) {
			t.Errorf("volumes: %v, want %v", after, before)
		}
		must(t, m.ReceiveVolume(ctx, p, container("2"), &stream))
		requireOwner(t, filepath.Join(mountPath(t, m, p, container("2")), "rootfs", "bin", "su"), 7, 8, 0o4755)
	})
}
