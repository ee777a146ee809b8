package storage

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// writeSynced writes a synced file of some MiB.
func writeSynced(path string, mebibytes int64) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := io.CopyN(file, rand.Reader, mebibytes<<20); err != nil {
		return err
	}
	return file.Sync()
}

func TestNestedSubvolumesCountTowardsTheQuota(t *testing.T) {
	m, dir := newTestManager(t)
	requireDriver(t, m, "btrfs")
	ctx, p := t.Context(), createPool(t, m, smallPool("btrfs"))
	root := filepath.Join(dir, "storage-pools", "pool")
	sized := func(name, size string) Volume {
		return Volume{Project: "default", Name: name, ContentType: api.VolumeFilesystem, Config: map[string]string{"size": size}}
	}
	settle := func() { mustRun(t, "btrfs", "filesystem", "sync", root) }
	requireLimited := func(v Volume) {
		t.Helper()
		settle()
		if used, _, err := m.VolumeUsage(ctx, p, v); err != nil || used < 12<<20 || used > 14<<20 {
			t.Errorf("%s uses %d bytes: %v", v.Name, used, err)
		}
		file := filepath.Join(v.pathIn(root), "sub", "inner", "more")
		if err := writeSynced(file, 14); !errors.Is(err, unix.EDQUOT) {
			t.Errorf("%s: writing beyond the quota gives %v", v.Name, err)
		}
	}
	v := sized("v", "24MiB")
	must(t, m.CreateVolume(ctx, p, v, nil))
	path := v.pathIn(root)
	mustRun(t, "btrfs", "subvolume", "create", path+"/sub")
	mustRun(t, "btrfs", "subvolume", "create", path+"/sub/inner")
	must(t, errors.Join(writeSynced(path+"/file", 4), writeSynced(path+"/sub/inner/file", 8)))
	settle()
	m.maintainDue(ctx, []Pool{p})
	must(t, m.drivers["btrfs"].(*btrfsDriver).Snapshot(ctx, p, v, v.Snapshot("s")))
	requireLimited(v)
	if err := writeSynced(path+"/more", 14); !errors.Is(err, unix.EDQUOT) {
		t.Errorf("writing beyond the quota in the top subvolume gives %v", err)
	}
	settle()
	m.maintainDue(ctx, []Pool{p}) // which leaves no room
	if _, total, err := m.VolumeUsage(ctx, p, v); err != nil || total != 24<<20 {
		t.Errorf("the size is %d: %v", total, err)
	}
	must(t, os.Remove(path+"/more"))

	must(t, m.RestoreVolume(ctx, p, v, "s"))
	requireLimited(v)
	requireError(t, m.CloneVolume(ctx, p, v.Snapshot("s"), sized("small", "10MiB")), api.ConfigInvalid, "in it")
	tight := sized("tight", "16MiB")
	must(t, m.CloneVolume(ctx, p, v.Snapshot("s"), tight))
	requireLimited(tight)
	must(t, m.UpdateVolume(ctx, p, tight, sized("tight", "")))
	must(t, writeSynced(tight.pathIn(root)+"/sub/free", 14))
	must(t, errors.Join(m.DeleteVolume(ctx, p, v), m.DeleteVolume(ctx, p, tight)))
}
