package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

func hour(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

// subject parses ID:NAME or ID:POOL/NAME.
func subject(text string) api.BackupSubject {
	id, name, _ := strings.Cut(text, ":")
	if pool, volume, ok := strings.Cut(name, "/"); ok {
		return api.BackupSubject{SubjectID: id, Pool: pool, Name: volume}
	}
	return api.BackupSubject{SubjectID: id, Name: name}
}

// taken returns a backup whose ID is its hour.
func taken(at int, of string, volumes ...string) api.OffsiteBackup {
	b := api.OffsiteBackup{ID: fmt.Sprintf("%02d", at), Repository: "offsite", BackupSubject: subject(of), CreatedAt: hour(at)}
	for _, v := range volumes {
		b.Volumes = append(b.Volumes, subject(v))
	}
	return b
}

func foreign(b api.OffsiteBackup) api.OffsiteBackup {
	b.Foreign = true
	return b
}

func record(of string, lacksData bool) api.BackupStatus {
	return api.BackupStatus{BackupSubject: subject(of), LacksData: lacksData, Repository: "offsite"}
}

func TestNameMeansItsCurrentBearerFirst(t *testing.T) {
	cat := &catalog{
		statuses: []api.BackupStatus{record("a:web", false), record("b:retired", false)},
		backups: []api.OffsiteBackup{
			taken(1, "a:staging"), taken(2, "b:web"), taken(3, "c:web"), foreign(taken(4, "d:web")), taken(10, "e:db", "v:p/web"),
		},
	}
	web := api.BackupSubject{Name: "web"}
	for _, test := range []struct {
		existing     *api.BackupStatus
		prefix, want string
	}{
		{&cat.statuses[0], "", "01"}, {nil, "", "03"}, {&cat.statuses[0], "04", "04"}, {nil, "0", "Several"}, {nil, "10", "no backup"},
	} {
		got, err := choose(cat.history(web), web, test.existing, test.prefix)
		if got.backup.ID != test.want && (err == nil || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%+v: %q, %v", test, got.backup.ID, err)
		}
	}
	if got, err := cat.deletableOf(web, cat.statuses); err != nil || len(got) != 1 || got[0].ID != "01" {
		t.Errorf("delete web --all: %+v, %v", got, err)
	}
	if got, err := cat.deletableOf(subject(":p/web"), cat.statuses); err == nil {
		t.Errorf("deleting a volume's backups deletes an instance's: %+v", got)
	}
}

func TestNameMeansTheServersDefaultAndNeverANamesakeInPlaceOfADefect(t *testing.T) {
	cat := &catalog{
		statuses: []api.BackupStatus{record("a:web", false)},
		backups:  []api.OffsiteBackup{taken(1, "b:web"), taken(2, "a:web"), taken(3, "a:web"), taken(4, "a:web")},
	}
	web := api.BackupSubject{Name: "web"}
	cat.backups[0].DefaultFor, cat.backups[1].DefaultFor = []string{"b"}, []string{"a"}
	cat.backups[3].Defect = api.BackupTruncated
	for prefix, want := range map[string]string{"": "02", "04": "04"} {
		if got, err := choose(cat.history(web), web, &cat.statuses[0], prefix); got.backup.ID != want {
			t.Errorf("%q means %q: %v", prefix, got.backup.ID, err)
		}
	}
	cat.backups = slices.Delete(cat.backups, 1, 3)
	for _, existing := range []*api.BackupStatus{&cat.statuses[0], nil} {
		if got, err := choose(cat.history(web), web, existing, ""); !errors.Is(err, api.Conflict) {
			t.Errorf("the name means %q: %v", got.backup.ID, err)
		}
	}
}

func TestDeletionByNameSparesTheBackupsOfAnotherVolume(t *testing.T) {
	cat := &catalog{backups: []api.OffsiteBackup{taken(1, "a:p/data"), taken(2, "b:p/data")}}
	first, restored := record("a:p/data", false), record("c:p/data-m2", false)
	restored.Origins = []string{"b"}
	for _, statuses := range [][]api.BackupStatus{{first, record("b:p/data", false)}, {first}} {
		cat.statuses = statuses
		if got, err := cat.deletableOf(subject(":p/data"), statuses); !errors.Is(err, api.Conflict) {
			t.Errorf("with %d volumes: %+v, %v", len(statuses), got, err)
		}
	}
	cat.statuses = []api.BackupStatus{first, restored}
	for name, want := range map[string]string{"p/data": "01", "p/data-m2": "02"} {
		if got, err := cat.deletableOf(subject(":"+name), cat.statuses); len(got) != 1 || got[0].ID != want {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}

func TestAllCoversTheVolumeOfAnExcludedInstance(t *testing.T) {
	all := subjectsOfAll([]api.BackupStatus{
		{BackupSubject: subject("a:a"), VolumeIDs: []string{"v"}}, {BackupSubject: subject("b:b"), VolumeIDs: []string{"w"}, Excluded: true},
		{BackupSubject: subject("v:p/v")}, {BackupSubject: subject("w:p/w")},
	})
	if len(all) != 2 || all[0].Name != "a" || all[1].Name != "w" {
		t.Errorf("%+v", all)
	}
}

func TestNameNeverMeansAnotherClustersOriginInPlaceOfADefect(t *testing.T) {
	cat := &catalog{
		statuses: []api.BackupStatus{record("a:web", false)},
		backups:  []api.OffsiteBackup{taken(1, "a:web"), foreign(taken(2, "o:web"))},
	}
	cat.statuses[0].Origins, cat.backups[0].Defect = []string{"o"}, api.BackupTruncated
	web := api.BackupSubject{Name: "web"}
	if got, err := choose(cat.history(web), web, &cat.statuses[0], ""); !errors.Is(err, api.Conflict) {
		t.Errorf("the name means %q: %v", got.backup.ID, err)
	}
}
