package storage

import (
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
)

func TestConformanceVolumeOfAContainerKeepsItsFilesAndOnlyRootLooksIntoIt(t *testing.T) {
	withRoots(t, func(t *testing.T, m *Manager, p Pool) {
		v := Volume{ID: "v1", Project: "default", Name: "data", ContentType: api.VolumeFilesystem, Config: map[string]string{"size": "64MiB"}}
		if p.Driver == "dir" {
			v.Config = nil
		}
		must(t, m.CreateVolume(t.Context(), p, v))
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
			t.Errorf("the folder of the volumes has the mode %v", info.Mode())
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
