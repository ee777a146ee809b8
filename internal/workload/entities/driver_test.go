package entities

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestKindOfANewerVersionIsAnErrorThatNamesIt(t *testing.T) {
	t.Parallel()
	m, records, dir, _ := onDisk(t)
	_, err := m.create(t.Context(), aPool)
	must(t, err)
	newer := aVolume
	newer.Kind = "bucket"
	if _, err := m.create(t.Context(), newer); err == nil || !strings.Contains(err.Error(), `"bucket"`) {
		t.Errorf("made: %v", err)
	}
	if made, _ := os.ReadDir(filepath.Join(dir, "storage-pools", "local", "custom")); len(made) != 0 || len(records) != 1 {
		t.Errorf("it was made as a volume: %v, %v", made, records)
	}

	// What a newer version has made is left for a newer version to remove.
	n := newer.record()
	n.Done = true
	must(t, records.SetResource(n))
	if err := m.disown(t.Context(), n); err == nil || !strings.Contains(err.Error(), `"bucket"`) || len(records) != 2 {
		t.Errorf("removed: %v, %v", err, records)
	}
	changed := newer
	changed.Name = "other"
	if _, err := m.change(t.Context(), n, changed); err == nil || !strings.Contains(err.Error(), `"bucket"`) {
		t.Errorf("changed: %v", err)
	}
}
