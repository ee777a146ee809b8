package exports

import (
	"maps"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestSnapshotsWithInvalidNamesAreRenamed(t *testing.T) {
	long := strings.Repeat("x", 58)
	names := [][2]string{
		{"_tmp", "tmp-2"}, {"tmp", "tmp"}, {"tmp_", "tmp-3"}, {"before upgrade?", "before-upgrade"}, {"日本", "snap"}, {"a+é+b", "a-é-b"},
		{long + "é12345", long}, {"\xff1", "1"},
	}
	var snaps []state.Snapshot
	for _, name := range names {
		snaps = append(snaps, state.Snapshot{Name: name[0]})
	}
	if warnings := fixNames(snaps); len(warnings) != len(names)-1 {
		t.Errorf("the warnings are %q", warnings)
	}
	for n, s := range snaps {
		if s.Name != names[n][1] {
			t.Errorf("%q became %q, want %q", names[n][0], s.Name, names[n][1])
		}
	}
}

func FuzzValidName(f *testing.F) {
	f.Add("_tmp")
	f.Fuzz(func(t *testing.T, name string) {
		if err := api.ValidateSnapshotName(validName(name) + "-5000"); err != nil || api.ValidateSnapshotName(validName(name)) != nil {
			t.Errorf("%q becomes %q: %v", name, validName(name), err)
		}
	})
}

func TestUnknownVolumeOptionsAreDropped(t *testing.T) {
	want := map[string]string{"size": "nonsense", "user.note": "a\nb", "snapshots.schedule": "0 */24 * * *"}
	config := map[string]string{"ceph.rbd.features": "x", "snapshots.pattern": "_%d", "volatile.uuid": "x", "zfs.blocksize": "16KiB"}
	maps.Copy(config, want)
	if got, warnings := VolumeOptions("dir", api.VolumeFilesystem, config); !maps.Equal(got, want) || len(warnings) != 2 {
		t.Errorf("got %q with the warnings %q", got, warnings)
	}
}

func TestTheSpoolsOfAProjectShareItsRoom(t *testing.T) {
	s := New(Config{})
	first, second := &spoolDisk{service: s, project: "a", room: 100}, &spoolDisk{service: s, project: "a", room: 100}
	other := &spoolDisk{service: s, project: "b", room: 100}
	if first.Reserve(60) != nil || second.Reserve(60) == nil || other.Reserve(60) != nil {
		t.Error("the second spool of a project, and only that, should not fit")
	}
	first.release()
	if err := second.Reserve(100); err != nil {
		t.Error(err)
	}
}
