package entities

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// memory is Notes without a file.
type memory map[string]localstore.Resource

func (m memory) Resources() []localstore.Resource {
	var all []localstore.Resource
	for _, n := range m {
		all = append(all, n)
	}
	return all
}
func (m memory) ResourceOf(id string) (localstore.Resource, bool) { n, ok := m[id]; return n, ok }
func (m memory) ResourcesNamed(kind, name string) []localstore.Resource {
	return slices.DeleteFunc(m.Resources(), func(n localstore.Resource) bool { return n.Kind != kind || n.Name != name })
}
func (m memory) SetResource(n localstore.Resource) error { m[n.ID] = n; return nil }
func (m memory) ClearResource(id string) error           { delete(m, id); return nil }

// onDisk returns a Machine with real directories below dir. It stops with an error at the point that *cut names.
func onDisk(t *testing.T) (m *Machine, records memory, dir string, cut *string) {
	t.Helper()
	dir, records, cut = t.TempDir(), memory{}, new(string)
	return newTestMachine(MachineConfig{Records: records, Storage: storage.New(storage.Config{Dir: dir}), Failpoint: func(point string) error {
		if point == *cut {
			return errors.New("cut off")
		}
		return nil
	}}), records, dir, cut
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var (
	aPool   = goal{ID: "p", Member: "me", Kind: state.EntityPool, Name: "local", Type: "dir", Config: map[string]string{}, Revision: 1}
	aVolume = goal{ID: "v", Member: "me", Kind: state.EntityVolume, Project: "default", Pool: "local", Name: "data", Type: api.VolumeFilesystem, Revision: 1}
)

func mine(t *testing.T, elem ...string) (path string, isThere func() bool) {
	t.Helper()
	path = filepath.Join(append(elem, "mine")...)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte("x"), 0o600))
	return path, func() bool { _, err := os.Lstat(path); return err == nil }
}

func TestPoolThatWasCutOffIsMadeAgainAndLeavesFilesOfOthersAlone(t *testing.T) {
	for _, point := range []string{PointCreateRecorded, PointCreated, PointCreateFinished} {
		t.Run(point, func(t *testing.T) {
			m, records, dir, cut := onDisk(t)
			*cut = point
			if _, err := m.create(t.Context(), aPool); err == nil || len(records) != 1 {
				t.Fatalf("%v, %v", err, records)
			}
			*cut = ""
			if point == PointCreateRecorded { // nothing was created, so what is there belongs to somebody else
				path, isThere := mine(t, dir, "storage-pools", "local")
				if _, err := m.create(t.Context(), aPool); !errors.Is(err, api.ConfigInvalid) {
					t.Errorf("over a user's folder: %v", err)
				}
				if !isThere() || len(records) != 0 {
					t.Errorf("it is there: %v; notes %v", isThere(), records)
				}
				must(t, os.Remove(path))
			}
			made, err := m.create(t.Context(), aPool)
			must(t, err)
			must(t, m.start(t.Context(), made))
			must(t, m.remove(t.Context(), made))
			if entries, _ := os.ReadDir(filepath.Join(dir, "storage-pools")); len(entries) > 0 || len(records) != 0 {
				t.Errorf("left: %v, %v", entries, records)
			}
		})
	}
}

func TestVolumeThatCannotBeMadeLeavesNoNoteAndTouchesNothing(t *testing.T) {
	m, records, dir, _ := onDisk(t)
	pool, err := m.create(t.Context(), aPool)
	must(t, err)
	root := filepath.Join(dir, "storage-pools", "local")
	path, isThere := mine(t, root, "custom", "default_data")
	if _, err := m.create(t.Context(), aVolume); !errors.Is(err, api.Conflict) {
		t.Errorf("over a folder: %v", err)
	}
	if _, recorded := records["v"]; recorded || !isThere() {
		t.Errorf("noted: %v; the folder is there: %v", recorded, isThere())
	}
	must(t, os.RemoveAll(filepath.Dir(path)))
	must(t, os.Rename(root, root+"-away"))
	must(t, os.Mkdir(root, 0o755))
	if _, err := m.create(t.Context(), aVolume); !errors.Is(err, api.Unavailable) {
		t.Errorf("on a pool that is not mounted: %v", err)
	}
	if _, recorded := records["v"]; recorded {
		t.Error("it is noted, and cannot be taken back")
	}
	must(t, os.Remove(root))
	must(t, os.Rename(root+"-away", root))
	_, err = m.create(t.Context(), aVolume)
	must(t, err)
	must(t, m.start(t.Context(), pool))
}

func TestVolumeThatAppearsDuringACreationIsNotRolledBack(t *testing.T) {
	m, records, dir, _ := onDisk(t)
	_, err := m.create(t.Context(), aPool)
	must(t, err)
	var isThere func() bool
	m.cfg.Failpoint = func(point string) error {
		if point == PointCreateRecorded {
			_, isThere = mine(t, dir, "storage-pools", "local", "custom", "default_data")
		}
		return nil
	}
	_, err = m.create(t.Context(), aVolume)
	if _, recorded := records["v"]; !errors.Is(err, api.Conflict) || recorded || !isThere() {
		t.Errorf("%v; recorded: %t; the directory exists: %t", err, recorded, isThere())
	}
}

// newTestMachine returns a Machine on a host without containers and snapshots.
func newTestMachine(cfg MachineConfig) *Machine {
	cfg.Locks = new(lock.Volumes)
	cfg.Needed = func(_, _ string) string { return "" }
	cfg.RemoveContainers = func(context.Context) error { return nil }
	cfg.InstanceName = func(context.Context, storage.Pool, storage.Volume) (project, name string, ok bool) {
		return "", "", false
	}
	cfg.PurgeSnapshots = func(context.Context, string) error { return nil }
	cfg.PoolOwner = func(context.Context, storage.Pool) string { return "" }
	return NewMachine(cfg)
}
