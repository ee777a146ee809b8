package instancestest

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"incusd/internal/host/storage"
)

func begin(ctx context.Context, freeze storage.Freezer) (thaw func(), err error) {
	if freeze == nil {
		return func() {}, nil
	}
	return freeze(ctx)
}

// CopyVolume clones a volume during a freeze.
func (m *Host) CopyVolume(ctx context.Context, from storage.CaptureSource, to storage.Volume, freeze storage.Freezer) error {
	return m.CopyVolumes(ctx, []storage.CaptureSource{from}, []storage.Volume{to}, freeze)
}

// CopyVolumes clones volumes during a freeze.
func (m *Host) CopyVolumes(ctx context.Context, from []storage.CaptureSource, to []storage.Volume, freeze storage.Freezer) error {
	thaw, err := begin(ctx, freeze)
	if err != nil {
		return err
	}
	defer thaw()
	for n, source := range slices.Backward(from) {
		if err := m.CloneVolume(ctx, source.Pool, source.Volume, to[n]); err != nil {
			return err
		}
	}
	return nil
}

// CreateSnapshots clones volumes during a freeze.
func (m *Host) CreateSnapshots(ctx context.Context, sources []storage.CaptureSource, ids []string, freeze storage.Freezer) error {
	thaw, err := begin(ctx, freeze)
	if err != nil {
		return err
	}
	defer thaw()
	for n, source := range slices.Backward(sources) {
		if err := m.CloneVolume(ctx, source.Pool, source.Volume, source.Volume.Snapshot(ids[n])); err != nil {
			return err
		}
	}
	return nil
}

// ContentFile is the file in which Capture shows the Content of a volume.
const ContentFile = "content"

// Capture returns a new directory for each volume, with its Content in ContentFile and a copy of its files, if it has any. It
// calls the hook of FailOn with "capture" during the freeze.
func (m *Host) Capture(ctx context.Context, sources []storage.CaptureSource, freeze storage.Freezer) ([]storage.Captured, func(), error) {
	thaw, err := begin(ctx, freeze)
	if err != nil {
		return nil, nil, err
	}
	defer thaw()
	top, err := os.MkdirTemp(m.Dir, "capture-")
	if err != nil {
		return nil, nil, err
	}
	release := func() { os.RemoveAll(top) }
	var captured []storage.Captured
	for _, source := range sources {
		dir := filepath.Join(top, source.Volume.ID)
		if err := m.captureInto(ctx, source, dir); err != nil {
			release()
			return nil, nil, err
		}
		captured = append(captured, storage.Captured{Path: dir})
	}
	return captured, release, nil
}

func (m *Host) captureInto(ctx context.Context, source storage.CaptureSource, dir string) error {
	files, err := m.MountVolume(ctx, source.Pool, source.Volume)
	if err = errors.Join(err, m.runHook("capture", source.Volume.ID), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	if m.Dir != "" && source.Volume.Kind != storage.KindCustom {
		if err := os.CopyFS(dir, os.DirFS(files)); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, ContentFile), []byte(m.Content(source.Volume.ID)), 0o600)
}

// ReadVolume calls read with the directory of a volume.
func (m *Host) ReadVolume(ctx context.Context, p storage.Pool, v storage.Volume, _ func(), read func(path string) error) error {
	dir, err := m.MountVolume(ctx, p, v)
	if err != nil {
		return err
	}
	return read(dir)
}

// SetContent stands for writing to a volume. A clone inherits the content.
func (m *Host) SetContent(id, content string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.contents[id] = content
}

// Content returns what SetContent has written to a volume or to its origin.
func (m *Host) Content(id string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.contents[id]
}

// Snapshots lists the IDs of the existing snapshots.
func (m *Host) Snapshots(context.Context, storage.Pool) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.roots)), func(id string) bool { return m.roots[id].Kind != storage.KindSnapshot }), m.poolErr
}

// Lose removes a volume or snapshot behind the daemon's back.
func (m *Host) Lose(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.roots, id)
}

// RestoreVolume fails: the content of custom volumes needs a real pool.
func (m *Host) RestoreVolume(context.Context, storage.Pool, storage.Volume, string) error {
	return errors.New("this host cannot restore volumes")
}

// SwapVolume gives a custom volume the Content of its spare one. It calls the hook of FailOn with "swap".
func (m *Host) SwapVolume(ctx context.Context, p storage.Pool, v storage.Volume, spareName string) error {
	if err := m.runHook("swap", v.ID); err != nil || !slices.Contains(m.Roots(), spareName) {
		return err
	}
	m.SetContent(v.ID, m.Content(spareName))
	return m.DeleteSpare(ctx, p, v, spareName)
}

// DeleteSpare deletes the spare volume of a custom volume.
func (m *Host) DeleteSpare(ctx context.Context, p storage.Pool, v storage.Volume, spareName string) error {
	return m.DeleteVolume(ctx, p, v.Spare(spareName))
}
