package storage

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"incusd/api"
)

func TestDeleteSnapshotsDeletesOnlyTheNamedAndUnread(t *testing.T) {
	withPools(t, []string{"btrfs", "dir"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		must(t, m.CreateVolume(ctx, p, v, nil))
		for _, id := range []string{"plain", "kept"} {
			must(t, m.CloneVolume(ctx, p, v, v.Snapshot(id)))
		}
		if p.Driver == "btrfs" {
			path, err := m.MountVolume(ctx, p, v)
			must(t, err)
			mustRun(t, "btrfs", "subvolume", "create", filepath.Join(path, "rootfs", "docker"))
		}
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("nested")))
		must(t, m.ReadVolume(ctx, p, SnapshotVolume("kept"), nil, func(string) error {
			if err := m.DeleteSnapshots(ctx, p, []string{"kept"}); !errors.Is(err, api.InUse) {
				t.Errorf("delete a snapshot that is being read: %v", err)
			}
			return nil
		}))
		must(t, m.DeleteSnapshots(ctx, p, []string{"plain", "missing", "nested"}))
		if ids, err := m.Snapshots(ctx, p); err != nil || !slices.Equal(ids, []string{"kept"}) {
			t.Errorf("snapshots = %v, %v", ids, err)
		}
		if p.Driver == "btrfs" { // a process and a commit for each would take minutes for thousands
			d := newBtrfsDriver(host{m.host.dir, func(_ context.Context, name string, _ ...string) (string, error) {
				return "", errors.New("it has run " + name)
			}})
			_, err := d.DeleteVolume(ctx, p, SnapshotVolume("kept"))
			must(t, err)
		}
	})
}
