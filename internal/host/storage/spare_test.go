package storage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestConformanceInterruptedSwapIsCompletedByItsRepetition(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), Volume{ID: "v1", Project: "default", Name: "data", Config: map[string]string{"size": "32MiB"}}
		write := func(v Volume, text string) {
			must(t, os.WriteFile(filepath.Join(mountPath(t, m, p, v), "rootfs", "version"), []byte(text), 0o644))
		}
		must(t, m.CreateVolume(ctx, p, v, richTree))
		write(v, "snapshot")
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		_, size, err := m.VolumeUsage(ctx, p, v)
		must(t, err)
		for renames := range 3 {
			write(v, "old")
			must(t, m.CloneVolume(ctx, p, v.Snapshot("one"), v.Spare("spare")))
			if err := dyingAfter(m, p, renames).SwapVolume(ctx, p, v, "spare"); renames < 2 && !errors.Is(err, errKilled) {
				t.Fatalf("after %d renames: %v", renames, err)
			}
			must(t, m.MountPool(ctx, p)) // it sweeps
			for range 2 {
				must(t, m.SwapVolume(ctx, p, v, "spare"))
				requireVersionIn(t, mountPath(t, m, p, v), "snapshot")
			}
			must(t, m.DeleteSpare(ctx, p, v, "spare"))
		}
		if _, now, err := m.VolumeUsage(ctx, p, v); err != nil || now != size {
			t.Errorf("the size was %d, and is %d: %v", size, now, err)
		}

		write(v, "kept")
		must(t, m.CloneVolume(ctx, p, v.Snapshot("one"), v.Spare("spare")))
		must(t, m.DeleteSpare(ctx, p, v, "spare"))
		requireVersionIn(t, mountPath(t, m, p, v), "kept")
		must(t, errors.Join(m.DeleteVolume(ctx, p, v), m.DeleteVolume(ctx, p, v.Snapshot("one"))))
		requireEmptyPool(t, m, p)
	})
}
