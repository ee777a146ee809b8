package api

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/exports"
)

// fakeArchives has unconfined streams, like ZFS, and panics if it is asked to receive one. Reading a volume fails, after dir
// if that is set.
type fakeArchives struct {
	exports.Storage
	dir string
}

func (fakeArchives) NativeFormat(storage.Pool) storage.NativeFormat {
	return storage.NativeFormat{Supported: true}
}

func (f fakeArchives) ReadVolume(_ context.Context, _ storage.Pool, _ storage.Volume, _ func(), read func(string) error) (err error) {
	if f.dir != "" {
		err = read(f.dir)
	}
	return cmp.Or[error](err, api.Errorf(api.Unavailable, "The disk is gone"))
}

type noBackupVolume struct{ exports.BackupVolumes }

func (noBackupVolume) Current() (string, error) { return "", nil }

// withBackups enables exports and imports, and gives each parent the stored backup "b".
func (b *fixture) withBackups(pools fakeArchives, parents ...string) {
	dir, cfg := b.t.TempDir(), &b.server.cfg
	for _, parent := range parents {
		record, err := json.Marshal(exports.Stored{Backup: api.Backup{Name: "b"}, ID: parent, Parent: parent})
		if err := cmp.Or(err, os.WriteFile(filepath.Join(dir, parent+".json"), record, 0o600)); err != nil {
			b.t.Fatal(err)
		}
	}
	cfg.StoredBackups = exports.OpenStore(exports.StoreConfig{Dir: dir, Volumes: noBackupVolume{}, Now: b.now, Log: slog.New(slog.DiscardHandler)})
	cfg.Exports = exports.New(exports.Config{
		Instances: cfg.Instances, Volumes: cfg.Volumes, Snapshots: cfg.VolumeSnapshots,
		Storage: pools, Stored: cfg.StoredBackups, Now: b.now,
	})
}

func TestAFailedExportIsRefusedOrAborted(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	b.instance("c", false)
	b.machine.FailOn(func(action, _ string) error { // the export then reads in place, from fakeArchives
		if action == "capture" {
			return syscall.EROFS
		}
		return nil
	})
	export := request{method: "POST", path: "/1.0/instances/c/backups", body: `{"compression_algorithm":"none"}`, header: map[string]string{"Accept": binaryType}}
	b.withBackups(fakeArchives{})
	wantRefusal(t, b.do(export), http.StatusServiceUnavailable, api.Unavailable, "The disk is gone")

	dir := t.TempDir()
	if err := os.WriteFile(dir+"/file", bytes.Repeat([]byte("x"), 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	b.withBackups(fakeArchives{dir: dir})
	defer func() {
		if got := recover(); got != http.ErrAbortHandler {
			t.Errorf("an incomplete response ended with %v", got)
		}
	}()
	b.do(export)
}

// archiveOf returns an archive that has only an index.
func archiveOf(t testing.TB, index string) string {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err := w.WriteHeader(&tar.Header{Name: "backup/index.yaml", Size: int64(len(index))})
	_, failed := w.Write([]byte(index))
	if err := cmp.Or(err, failed, w.Close()); err != nil {
		t.Fatal(err)
	}
	return archive.String()
}

func TestATenantCannotImportAnUnconfinedStream(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	b.withBackups(fakeArchives{})
	b.mustPropose(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "tenant"}})
	const index = "{name: c, type: container, backend: dir, pool: local, optimized: true, config: {container: {}}}"
	upload := request{
		method: "POST", path: "/1.0/instances?project=tenant", body: archiveOf(t, index),
		header: map[string]string{"Content-Type": binaryType}, cert: b.trustClient(true, "tenant"),
	}
	wantRefusal(t, b.do(upload), api.Errorf(api.ProjectRestricted, "").Status(), api.ProjectRestricted, "cannot be imported by a restricted client")
}
