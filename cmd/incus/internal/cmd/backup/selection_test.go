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

func wantPlan(t *testing.T, cat *catalog, want ...string) {
	t.Helper()
	var got []string
	for _, s := range planMissing(cat) {
		got = append(got, s.subject.SubjectID+"@"+s.backup.ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("steps %q, want %q", got, want)
	}
}

func TestMissingComesFromTheNewestBackups(t *testing.T) {
	cat := &catalog{
		repositories: []api.BackupRepository{{Name: "offsite", RestoredFrom: hour(10)}},
		statuses: []api.BackupStatus{
			record("db:db", true), record("data:p/data", true), record("logs:p/logs", true), record("whole:whole", false),
			record("unsaved:unsaved", true),
		},
		backups: []api.OffsiteBackup{
			taken(1, "deleted:deleted"), taken(2, "logs:p/logs"), taken(3, "db:former-name", "data:p/data", "logs:p/logs"),
			taken(4, "data:p/data"), taken(11, "whole:whole"), taken(12, "late:late", "its:p/its"), taken(13, "late:late", "its:p/its"),
			taken(14, "alone:p/alone"), foreign(taken(15, "other:other")), foreign(taken(16, "db:db")),
			{Type: api.BackupOfCluster, Repository: "offsite", CreatedAt: hour(17)},
		},
	}
	wantPlan(t, cat, "data@04", "logs@03", "db@03", "alone@14", "late@13", "its@13")

	cat.repositories[0].RestoredFrom = time.Time{} // resumed: a backup without a record is that of a deleted instance
	wantPlan(t, cat, "data@04", "logs@03", "db@03")

	cat.statuses[0].Repository = "broken"
	cat.unreadable = map[string]error{"broken": errors.New("unreachable")}
	wantPlan(t, cat, "data@04", "logs@03")
}

func TestRecordWhoseNameWasReusedIsNotFilledWithOldData(t *testing.T) {
	cat := &catalog{
		repositories: []api.BackupRepository{{Name: "offsite", RestoredFrom: hour(10)}},
		statuses:     []api.BackupStatus{record("web1:web", true), record("data1:p/data", true), record("db2:db", true)},
		backups: []api.OffsiteBackup{
			taken(1, "web1:web", "data1:p/data"), taken(2, "db1:db"), taken(3, "db2:db"), taken(11, "web2:web", "data2:p/data"),
		},
	}
	wantPlan(t, cat, "db2@03", "web2@11", "data2@11")
	if steps := planMissing(cat); steps[1].predecessor != "web1" || steps[2].predecessor != "data1" {
		t.Errorf("%+v", steps)
	}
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
	if got, err := cat.deletableOf(selection{}, "web"); err != nil || len(got) != 2 || got[0].ID != "01" || got[1].ID != "03" {
		t.Errorf("delete web --all: %+v, %v", got, err)
	}
	if got, err := cat.deletableOf(selection{isVolume: true}, "p/web"); err == nil {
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

func TestAllCoversTheVolumeOfAnExcludedInstance(t *testing.T) {
	all := subjectsOfAll([]api.BackupStatus{
		{BackupSubject: subject("a:a"), VolumeIDs: []string{"v"}}, {BackupSubject: subject("b:b"), VolumeIDs: []string{"w"}, Excluded: true},
		{BackupSubject: subject("v:p/v")}, {BackupSubject: subject("w:p/w")},
	})
	if len(all) != 2 || all[0].Name != "a" || all[1].Name != "w" {
		t.Errorf("%+v", all)
	}
}
