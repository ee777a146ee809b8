package storage

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"incusd/api"
)

func TestConformanceRecordsIdentifyVolumesWithoutTheDatabase(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx := t.Context()
		root := ContainerVolume("1")
		data := Volume{Project: "my-project", Name: "a--b_c", ContentType: api.VolumeFilesystem, Config: map[string]string{"size": "32MiB"}}
		must(t, errors.Join(m.CreateVolume(ctx, p, root, nil), m.CreateVolume(ctx, p, data, nil)))
		if keys, err := m.RecordKeys(ctx, p); err != nil || len(keys) > 0 {
			t.Fatalf("records of a new pool: %v, %v", keys, err)
		}
		records := map[string][]byte{PoolKey: []byte(`"pool"`), root.Key(): []byte(`"old"`), data.Key(): []byte(`"data"`)}
		for n := range maxFileSyncs {
			records[ContainerVolume(fmt.Sprint("gone", n)).Key()] = []byte("0")
		}
		must(t, m.WriteRecords(ctx, p, records))
		must(t, m.WriteRecords(ctx, p, map[string][]byte{root.Key(): []byte(`"new"`)}))
		must(t, m.PruneRecords(ctx, p, slices.Collect(maps.Keys(records))))
		must(t, m.ReleasePool(ctx, p))

		source := p.Config["source"]
		if m.host.inStateDir(source) && !p.isNamed() {
			source = ""
		}
		m = restarted(m, func(run runner) runner { return run })
		unknown := Pool{ID: "another", Name: p.Name, Driver: p.Driver, Config: map[string]string{"source": source, "source.wipe": "true"}}
		found, release, err := m.OpenPool(ctx, unknown, func(Pool) error { return nil })
		must(t, err)
		if !found.SameMarker(p) || found.Config["source"] != p.Config["source"] || found.Config["source.wipe"] != "" {
			t.Fatalf("found %+v, want %+v", found, p)
		}
		volumes, err := m.Volumes(ctx, found)
		if err != nil || len(volumes) != 2 || volumes[0].ID != "1" || volumes[1].Project != data.Project || volumes[1].Name != data.Name {
			t.Fatalf("volumes: %+v, %v", volumes, err)
		}
		if kind, err := m.GuessContentType(ctx, found, volumes[1]); err != nil || kind != api.VolumeFilesystem {
			t.Errorf("content type: %q, %v", kind, err)
		}
		keys, err := m.RecordKeys(ctx, found)
		must(t, err)
		read, err := m.ReadRecords(ctx, found, slices.Collect(maps.Keys(keys)))
		must(t, err)
		if got, want := fmt.Sprintf("%s", read), `map[containers/1:"new" custom/my-project_a--b_c:"data" pool:"pool"]`; got != want {
			t.Errorf("records: %s, want %s", got, want)
		}
		dir, err := m.drivers[p.Driver].RecordDir(ctx, found, false)
		must(t, err)
		for path, want := range map[string]os.FileMode{dir: 0o700, recordPath(dir, root.Key()) + recordSuffix: 0o600} {
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
				t.Errorf("%s: %v, %v; want the mode %v", path, info, err, want)
			}
		}
		release()

		requireError(t, m.DeletePool(ctx, p), api.InUse, "2 volumes") // even if it is not mounted
		must(t, m.MountPool(ctx, p))
		must(t, m.DeleteVolume(ctx, p, root))
		requireError(t, m.DeletePool(ctx, p), api.InUse, data.Key())
		must(t, m.DeleteVolume(ctx, p, data))
		must(t, m.WriteRecords(ctx, p, records))
		must(t, m.DeletePool(ctx, p))
		if exists(m.host.mountpoint(p)) {
			t.Errorf("the records keep %s", m.host.mountpoint(p))
		}
	})
}

func TestInterruptedWriteLeavesTheOldOrTheNewRecord(t *testing.T) {
	m, _ := newTestManager(t)
	ctx, p := t.Context(), createPool(t, m, smallPool("dir"))
	must(t, m.WriteRecords(ctx, p, map[string][]byte{PoolKey: []byte(`"old"`)}))
	for staged, want := range map[string]string{"": `"old"`, `"ne`: `"old"`, `"new"`: `"new"`} {
		must(t, os.WriteFile(recordPath(recordVolume.pathIn(p.Config["source"]), PoolKey)+stagedRecordSuffix, []byte(staged), 0o600))
		if read, err := m.ReadRecords(ctx, p, []string{PoolKey}); err != nil || string(read[PoolKey]) != want {
			t.Errorf("with %q staged: %s, %v; want %s", staged, read, err, want)
		}
	}
}

func FuzzParseKeyStaysInThePool(f *testing.F) {
	for _, seed := range []string{"containers/1", "custom/a_b", "custom/../a_b", "custom/.records", "containers/1.begun", "images/1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if v, ok := ParseKey(key); ok && (v.Key() != key || !isFileName(v.diskName()) || v.Key() == recordVolume.Key()) {
			t.Errorf("%q is accepted as %+v", key, v)
		}
	})
}
