package storage

import (
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
)

func TestConformanceCustomVolumeIsPrivateAndSurvivesARename(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		v := Volume{ID: "v1", Project: "default", Name: "data", ContentType: api.VolumeFilesystem, Config: map[string]string{"size": "64MiB"}}
		if p.Driver == "dir" {
			v.Config = nil
		}
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		open := func(v Volume) string {
			path, err := m.MountVolume(t.Context(), p, v)
			must(t, err)
			return path
		}
		path := open(v)
		must(t, os.WriteFile(filepath.Join(path, "file"), []byte("kept"), 0o600))
		if again := open(v); again != path {
			t.Errorf("the volume is at %s, and then at %s", path, again)
		}
		info, err := os.Stat(filepath.Dir(path))
		must(t, err)
		if info.Mode().Perm() != 0o700 {
			t.Errorf("the directory of the volumes has the mode %v", info.Mode())
		}
		renamed := v
		renamed.Name = "data2"
		must(t, m.UpdateVolume(t.Context(), p, v, renamed))
		if text, err := os.ReadFile(filepath.Join(open(renamed), "file")); err != nil || string(text) != "kept" {
			t.Errorf("after the new name: %q, %v", text, err)
		}
		must(t, m.DeleteVolume(t.Context(), p, renamed))
		if _, err := m.MountVolume(t.Context(), p, renamed); err == nil {
			t.Error("a volume that was removed can be mounted")
		}
	})
}

// kinds returns a constructor of 64 MiB volumes for each kind that users work with.
func kinds() map[string]func(name string) Volume {
	return map[string]func(string) Volume{
		"container": func(name string) Volume { return sized(ContainerVolume(name), "64MiB") },
		"custom": func(name string) Volume {
			return sized(Volume{Project: "default", Name: name, ContentType: api.VolumeFilesystem}, "64MiB")
		},
	}
}

func TestConformanceEveryOperationWorksOnEveryKind(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		for kind, volume := range kinds() {
			t.Run(kind, func(t *testing.T) { checkOperations(t, m, p, volume) })
		}
	})
}

func checkOperations(t *testing.T, m *Manager, p Pool, volume func(name string) Volume) {
	ctx := t.Context()
	source, clone, resized, renamed := volume("source"), volume("a-clone"), volume("resized"), volume("renamed")
	requireFiles := func(v Volume, want string) {
		t.Helper()
		rootfs := filepath.Join(mountPath(t, m, p, v), "rootfs")
		if got := names(t, rootfs); got != want {
			t.Errorf("%s has %q, want %q", v.path(), got, want)
		}
		requireOwner(t, filepath.Join(rootfs, "bin", "su"), 7, 8, 0o4755)
	}
	requireSize := func(v Volume, want int64) {
		t.Helper()
		if p.Driver == "dir" {
			usage(t, m, p, v, -1, -1, 0)
		} else {
			usage(t, m, p, v, 0, want, want)
		}
	}

	requireError(t, m.CloneVolume(ctx, p, source, clone), api.NotFound, "source")
	must(t, m.CreateVolume(ctx, p, source, (&testImage{}).unpack))
	write(t, filepath.Join(mountPath(t, m, p, source), "rootfs", "early"))
	requireSize(source, 64<<20)

	released := false
	must(t, m.CloneVolume(ctx, p, source, clone))
	must(t, m.CloneVolume(ctx, p, source, resized))
	must(t, m.ReadVolume(ctx, p, source, func() {
		released = true
		write(t, filepath.Join(mountPath(t, m, p, source), "rootfs", "late"))
	}, expectRootfs(t, "bin early")))
	if released != m.AtomicSnapshots(p) {
		t.Errorf("released: %v", released)
	}
	must(t, m.DeleteVolume(ctx, p, source))
	requireFiles(clone, "bin early")
	requireSize(clone, 64<<20)
	requireFiles(resized, "bin early")

	resized, renamed = sized(resized, "80MiB"), sized(renamed, "96MiB")
	must(t, m.ResizeVolume(ctx, p, resized))
	requireSize(resized, 80<<20)
	if p.Driver != "dir" && (p.Driver != "zfs" || *realDrivers) { // the fake does not count data
		must(t, writeRandom(filepath.Join(mountPath(t, m, p, resized), "random"), 1)) // ZFS compresses the image's zeros
		requireError(t, m.ResizeVolume(ctx, p, sized(resized, "512KiB")), api.ConfigInvalid, `"size"`)
	}
	requireError(t, m.UpdateVolume(ctx, p, resized, clone), api.Conflict, "already exists")
	must(t, m.UpdateVolume(ctx, p, resized, renamed))
	requireFiles(renamed, "bin early")
	requireSize(renamed, 96<<20)

	for _, v := range []Volume{clone, renamed, renamed} {
		must(t, m.DeleteVolume(ctx, p, v))
	}
	if left := remainingVolumes(t, m, p); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestConformanceCustomVolumeNamesAreNeverTakenForTemporaryOnes(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, custom := t.Context(), kinds()["custom"]
		lookalikes := []Volume{custom("v" + stagingSuffix), custom("v" + deletedSuffix)}
		for _, v := range append(lookalikes, custom("v")) {
			must(t, m.CreateVolume(ctx, p, v, nil))
		}
		must(t, m.DeleteVolume(ctx, p, custom("v")))
		must(t, m.DeleteVolume(ctx, p, ContainerVolume("1"))) // sweeps deleted datasets
		for _, v := range lookalikes {
			mountPath(t, m, p, v)
			must(t, m.DeleteVolume(ctx, p, v))
		}
	})
}

func TestBlockVolumeCannotBeCopiedAsFiles(t *testing.T) {
	t.Parallel()
	m, _ := newTestManager(t)
	ctx, p, v := t.Context(), createPool(t, m, smallPool("dir")), block("1MiB")
	for _, err := range []error{m.CloneVolume(ctx, p, v, data), m.CloneVolume(ctx, p, data, v), m.CreateVolume(ctx, p, v, emptyRootfs)} {
		requireError(t, err, api.ConfigInvalid, "is a block volume")
	}
	requireError(t, copyVolume(ctx, m, p, data, p, v), api.ConfigInvalid, "between a block volume and a file system volume")
}
