package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
)

// withEachFailure calls op once for each command that it runs, with a Manager on which that command fails, and again with all
// later ones failing too.
func withEachFailure(m *Manager, op func(failing *Manager)) {
	for _, lasting := range []bool{false, true} {
		for first, reached := 0, true; reached; first++ {
			log := commandLog{fails: func(n int, _ string) bool { return n == first || lasting && n > first }}
			op(restarted(m, log.wrap))
			reached = len(log.take()) > first
		}
	}
}

func TestConformanceFailedCommandIsNotTakenForAbsence(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, root, custom := t.Context(), ContainerVolume("1"), sized(Volume{Project: "default", Name: "v"}, "32MiB")
		must(t, errors.Join(m.CreateVolume(ctx, p, root, richTree), m.CreateVolume(ctx, p, custom, richTree)))
		wantRoot, wantCustom := describe(t, m, p, root), describe(t, m, p, custom)
		for _, op := range []func(m *Manager){
			func(m *Manager) { _ = m.CreateVolume(ctx, p, root, nil) },
			func(m *Manager) { _ = m.CreateVolume(ctx, p, custom, nil) },
			func(m *Manager) { _ = m.CloneVolume(ctx, p, root, custom) },
			func(m *Manager) {
				if found, err := m.HasVolume(ctx, p, root); !found && (err == nil || errors.Is(err, api.Unavailable)) {
					t.Errorf("the volume or its pool is missing: %v", err)
				}
			},
			func(m *Manager) {
				if _, found, err := m.FindPool(ctx, p); !found && err == nil {
					t.Error("the pool is not found")
				}
			},
			func(m *Manager) {
				if m.DeletePool(ctx, p) == nil {
					t.Fatal("the pool was deleted")
				}
			},
		} {
			withEachFailure(m, op)
		}
		withEachFailure(m, func(failing *Manager) {
			must(t, m.ReleasePool(ctx, p))
			if failing.DeletePool(ctx, p) == nil {
				t.Fatal("the unmounted pool was deleted")
			}
		})
		must(t, m.MountPool(ctx, p))
		requireContent(t, m, p, root, wantRoot)
		requireContent(t, m, p, custom, wantCustom)
	})
}

func TestPoolThatCannotBeMountedIsDeletedOnlyAfterItIsWiped(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		must(t, m.ReleasePool(t.Context(), p))
		p.Config["btrfs.mount_options"] = "no_such_option"
		requireError(t, m.DeletePool(t.Context(), p), api.Conflict, "cannot be mounted")
		mustRun(t, "wipefs", "--all", m.host.loopFile(p))
		must(t, m.DeletePool(t.Context(), p))
		if left := leftovers(t, m.cfg.Dir); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	})
}

// An overlooking driver misses the existing volumes, as if they had appeared after the lookup.
type overlooking struct{ driver }

func (overlooking) CheckVolume(context.Context, Pool, Volume) error { return nil }

func TestConformanceRollbackDeletesOnlyWhatTheCallCreated(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), sized(Volume{Project: "default", Name: "v"}, "32MiB")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		want := describe(t, m, p, v)
		d := m.drivers[p.Driver]
		m.drivers[p.Driver] = overlooking{d}
		requireError(t, m.CreateVolume(ctx, p, v, nil), api.Conflict, "cannot be created")
		for _, fill := range []Filler{emptyRootfs, func(context.Context, string) error { return errInjected }} {
			if m.CreateVolume(ctx, p, v, fill) == nil {
				t.Error("the volume was created again")
			}
		}
		m.drivers[p.Driver] = d
		requireContent(t, m, p, v, want)
		must(t, m.DeleteVolume(ctx, p, v))
		requireEmptyPool(t, m, p)
	})
}

func TestUnreadablePathIsNotMissing(t *testing.T) {
	t.Parallel()
	h, p := host{t.TempDir(), execute}, smallPool("btrfs")
	disks := filepath.Dir(h.loopFile(p))
	must(t, os.Symlink(disks, disks)) // every lookup below it fails
	if err := syncExisting(h.loopFile(p)); err == nil {
		t.Error("the sync has succeeded")
	}
	if owned, err := h.ownsLoop(p); err == nil {
		t.Errorf("owned: %t", owned)
	}
}
