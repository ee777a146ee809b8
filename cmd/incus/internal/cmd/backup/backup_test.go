package backup_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

const backups = "/1.0/backup-repositories/offsite/backups"

func withBackup(t *testing.T) *clitest.Shell {
	s := clitest.NewShell(t)
	web := api.BackupSubject{SubjectID: "w", Name: "web"}
	s.Reply("GET /1.0/backup-repositories", []api.BackupRepository{{Name: "offsite"}})
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{{Type: api.BackupOfInstance, BackupSubject: web}})
	s.Reply("GET "+backups, []api.OffsiteBackup{{
		ID: "abc", Repository: "offsite", Type: api.BackupOfInstance, BackupSubject: web, CreatedAt: time.Date(2026, 1, 2, 3, 4, 0, 0, time.UTC),
		Volumes: []api.BackupSubject{{SubjectID: "d", Pool: "local", Name: "data"}},
	}})
	return s
}

func TestRetryAfterALostReplySendsTheSamePassword(t *testing.T) {
	s := clitest.NewShell(t)
	const add = "POST /1.0/backup-repositories"
	s.Reply("GET /1.0/backup-repositories", []api.BackupRepository{})
	s.Handle(add, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	path := filepath.Join(t.TempDir(), "kit.txt")
	attempt := func(env string) string {
		if s.Run(env, "backup", "repo", "add", "offsite", "rest:https://backup.test/a", "--env-file", "-", "--kit", path) {
			t.Fatal("succeeded without a reply")
		}
		var post api.BackupRepositoriesPost
		if err := json.Unmarshal([]byte(s.Body(t, add)), &post); err != nil {
			t.Fatal(err)
		}
		return post.Connection.Password
	}
	first, second := attempt("RESTIC_REST_PASSWORD=wrong"), attempt("RESTIC_REST_PASSWORD=right")
	kit, err := os.ReadFile(path)
	if len(first) < 26 || second != first || !strings.Contains(string(kit), first) || !strings.Contains(string(kit), "'right'") {
		t.Errorf("passwords %q and %q, %v:\n%s", first, second, err, kit)
	}
}

// withPlans returns a server that answers with each plan once, and then repeats the last one.
func withPlans(t *testing.T, plans ...api.MissingPlan) *clitest.Shell {
	s := withBackup(t)
	var requests atomic.Int32
	s.Handle("GET /1.0/backup-missing", func(w http.ResponseWriter, _ *http.Request) {
		plan := plans[min(int(requests.Add(1)), len(plans))-1]
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"type": "sync", "status_code": 200, "metadata": plan})
	})
	return s
}

func requireFailure(t *testing.T, s *clitest.Shell, want string, args ...string) {
	t.Helper()
	if s.Run("", args...) || !strings.Contains(s.Stderr.String(), want) || strings.Contains(s.Stdout.String(), "is missing") {
		t.Errorf("%v, want a failure with %q:\n%s%s", args, want, &s.Stdout, &s.Stderr)
	}
}

func TestMissingWaitsUntilTheServerHasExaminedItsPools(t *testing.T) {
	s := withPlans(t,
		api.MissingPlan{Items: []api.MissingItem{{Cause: api.MissingUndecided, Problem: "undecided"}}},
		api.MissingPlan{Items: []api.MissingItem{{Cause: api.MissingNoData, Problem: "no data and no backup"}}})
	requireFailure(t, s, "no data and no backup", "backup", "restore", "--missing")
}

func TestMissingClaimsNothingThatItDoesNotKnow(t *testing.T) {
	s := withPlans(t, api.MissingPlan{Foreign: 3})
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{})
	requireFailure(t, s, "incus admin cluster restore --kit", "backup", "restore", "--missing")

	s = withPlans(t, api.MissingPlan{Unreadable: map[string]string{"second": "unreachable"}})
	requireFailure(t, s, `Cannot list the backups in "second"`, "backup", "restore", "--missing")
}

func TestInstanceIsNotRestoredAfterItsVolumeHasFailed(t *testing.T) {
	step := func(id string, needs ...string) api.MissingItem {
		restore := &api.MissingRestore{Backup: api.OffsiteBackup{ID: id, Repository: "offsite"}, Needs: needs}
		return api.MissingItem{Project: "default", BackupSubject: api.BackupSubject{SubjectID: id, Name: id}, Restore: restore}
	}
	s := withPlans(t, api.MissingPlan{Items: []api.MissingItem{step("data"), step("web", "data")}})
	s.Handle("POST "+backups+"/data/restore", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadRequest) })
	requireFailure(t, s, "Restore of instance web: One of its volumes was not restored", "backup", "restore", "--missing")
}

func TestDismissAllSparesWhatHasABackup(t *testing.T) {
	item := func(id, cause string, noBackup bool) api.MissingItem {
		return api.MissingItem{BackupSubject: api.BackupSubject{SubjectID: id, Name: id}, Cause: cause, NoBackup: noBackup, Problem: "any"}
	}
	s := withPlans(t, api.MissingPlan{Items: []api.MissingItem{
		item("saved", api.MissingLost, false), item("record", api.MissingNoData, true),
		item("unsaved", api.MissingLost, true), item("doubtful", api.MissingUncertain, false),
	}})
	for _, id := range []string{"saved", "record", "unsaved", "doubtful"} {
		s.Reply("DELETE /1.0/backup-missing/"+id, map[string]any{})
	}
	requireFailure(t, s, "--all cannot be used with --repo", "backup", "dismiss", "--all", "--repo", "offsite")
	s.WantNoWrites(t)
	if !s.Run("", "backup", "dismiss", "--all") || s.Stdout.String() != "Dismissed instance unsaved\nDismissed instance doubtful\n" {
		t.Errorf("%s%s", &s.Stdout, &s.Stderr)
	}
}

func TestDeletionByNameSparesTheBackupsOfWhatIsLost(t *testing.T) {
	lost := func(id, name string) api.MissingItem {
		return api.MissingItem{BackupSubject: api.BackupSubject{SubjectID: id, Name: name}, Cause: api.MissingLost}
	}
	included := lost("d", "data")
	included.Pool, included.Restore = "local", &api.MissingRestore{Backup: api.OffsiteBackup{ID: "abc"}}
	for _, item := range []api.MissingItem{lost("w", "renamed"), lost("restored", "web"), included} {
		s := withPlans(t, api.MissingPlan{Items: []api.MissingItem{item}})
		s.Reply("GET /1.0/backup-status", []api.BackupStatus{})
		requireFailure(t, s, item.Name+" has backups under that name", "backup", "delete", "web", "--all", "--yes")
		s.WantNoWrites(t)
	}

	unsaved, offline := lost("unsaved", "web"), lost("w", "web")
	unsaved.NoBackup, offline.Cause = true, api.MissingUnavailable
	s := withPlans(t, api.MissingPlan{Items: []api.MissingItem{lost("other", "db"), unsaved, offline}})
	s.MustFail(t, "Error: User aborted operation\n", "no\n", "backup", "delete", "web", "--all")
}

func TestOldServerNeitherRestoresNorDeletesByName(t *testing.T) {
	s := withBackup(t)
	s.Reply("GET /internal/build", api.ServerBuild{Version: "0.4.0"})
	for _, command := range []string{"restore web", "restore --missing", "dismiss web", "delete web --all --yes"} {
		requireFailure(t, s, "it runs 0.4.0, and 0.5.0 is required", strings.Fields("backup "+command)...)
	}
	s.WantNoWrites(t)
}

func TestNamesakeIsNotOverwrittenUnasked(t *testing.T) {
	s := withBackup(t)
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{{BackupSubject: api.BackupSubject{SubjectID: "other", Pool: "local", Name: "data"}}})
	requireFailure(t, s, "add --overwrite", "backup", "restore", "--volume", "local/data")
	s.WantNoWrites(t)
}

func TestForeignBackupReplacesAnInstanceOnlyByItsID(t *testing.T) {
	s := withBackup(t)
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{{BackupSubject: api.BackupSubject{SubjectID: "s", Name: "web"}, Origins: []string{"o"}}})
	s.Reply("GET "+backups, []api.OffsiteBackup{
		{ID: "abc", Repository: "offsite", BackupSubject: api.BackupSubject{SubjectID: "o", Name: "web"}, Foreign: true},
	})
	requireFailure(t, s, "add the ID abc", "backup", "restore", "web")
	s.System.StdinIsTerminal = true
	s.MustFail(t, "Error: User aborted operation\n", "no\n", "backup", "restore", "web", "abc")
	s.WantNoWrites(t)
}

func TestRestoreFromTheOriginWarnsOfAMissingLaterBackup(t *testing.T) {
	s := withBackup(t)
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{{
		BackupSubject: api.BackupSubject{SubjectID: "restored", Name: "web"}, Origins: []string{"w"},
		LastBackupAt: time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC),
	}})
	s.System.StdinIsTerminal = true
	requireFailure(t, s, "has recorded a later backup", "backup", "restore", "web")
}

func TestRestoreFallsBackToTheOriginAndWarnsOfTheDefect(t *testing.T) {
	s := withBackup(t)
	web := api.BackupSubject{SubjectID: "s", Name: "web"}
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{{BackupSubject: web, Origins: []string{"o"}}})
	day := func(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }
	s.Reply("GET "+backups, []api.OffsiteBackup{
		{ID: "aa", BackupSubject: api.BackupSubject{SubjectID: "o", Name: "staging"}, CreatedAt: day(1), DefaultFor: []string{"o"}},
		{ID: "bb", BackupSubject: api.BackupSubject{SubjectID: "other", Name: "web"}, CreatedAt: day(2), DefaultFor: []string{"other"}},
		{ID: "cc", BackupSubject: web, CreatedAt: day(3), Defect: api.BackupTruncated},
	})
	s.System.StdinIsTerminal = true
	requireFailure(t, s, "the later backup cc of 2026/01/03 00:00 UTC is truncated", "backup", "restore", "web")
	if !strings.Contains(s.Stdout.String(), "by the backup aa ") {
		t.Errorf("question: %s", &s.Stdout)
	}
}

func TestRestoreAsksOnATerminal(t *testing.T) {
	s := withBackup(t)
	s.Reply("GET /1.0/backup-status", []api.BackupStatus{
		{Type: api.BackupOfInstance, BackupSubject: api.BackupSubject{SubjectID: "w", Name: "web"}},
		{Type: api.BackupOfVolume, BackupSubject: api.BackupSubject{SubjectID: "d", Pool: "local", Name: "renamed"}},
	})
	s.System.StdinIsTerminal = true
	s.MustFail(t, "Error: User aborted operation\n", "no\n", "backup", "restore", "web")
	s.WantNoWrites(t)
	const want = "replaces the instance web and its volumes local/renamed by the backup abc of 2026/01/02 03:04 UTC"
	if !strings.Contains(s.Stdout.String(), want) {
		t.Errorf("question: %s", &s.Stdout)
	}
}

func TestTruncatedPullLeavesTheDestinationAlone(t *testing.T) {
	s := withBackup(t)
	s.Handle("GET "+backups+"/abc/content", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		_, _ = w.Write([]byte("part"))
	})
	dir := t.TempDir()
	clitest.WriteFiles(t, dir, map[string]string{"hosts": "old"})
	if s.Run("", "backup", "file", "pull", "web/etc/hosts", dir) || !strings.Contains(s.Stderr.String(), "write "+dir) {
		t.Errorf("exit code %d: %s", s.ExitCode, &s.Stderr)
	}
	entries, _ := os.ReadDir(dir)
	if content, _ := os.ReadFile(filepath.Join(dir, "hosts")); len(entries) != 1 || string(content) != "old" {
		t.Errorf("%v, %q", entries, content)
	}
}

func TestTargetNeverMeansTheVolumeOfAnotherMember(t *testing.T) {
	live := api.BackupSubject{SubjectID: "live", Pool: "local", Name: "data"}
	deleted := api.BackupSubject{SubjectID: "deleted", Pool: "local", Name: "data"}
	for _, test := range []struct {
		args, backup string
		replaces     bool
	}{
		{"--target m2", "aa", false}, {"--target m2 --overwrite", "aa", false}, {"bb --target m2", "bb", false},
		{"--target m2 --as copy", "bb", false}, {"--target m1", "bb", true}, {"", "bb", true},
	} {
		t.Run(test.args, func(t *testing.T) {
			s := withBackup(t)
			s.Reply("GET /1.0", map[string]any{"environment": map[string]any{"server_clustered": true}})
			s.Reply("GET /1.0/backup-status", []api.BackupStatus{{BackupSubject: live, Location: "m1"}})
			s.Reply("GET "+backups, []api.OffsiteBackup{
				{ID: "aa", Repository: "offsite", BackupSubject: deleted}, {ID: "bb", Repository: "offsite", BackupSubject: live},
			})
			for _, id := range []string{"aa", "bb"} {
				s.Handle("POST "+backups+"/"+id+"/restore", http.NotFound) // only the request matters
			}
			s.Run("", strings.Fields("backup restore --volume local/data "+test.args)...)
			if strings.Contains(s.Stderr.String(), "does not choose") != strings.Contains(test.args, "--as") {
				t.Errorf("only the copy needs a warning: %s", &s.Stderr)
			}
			var post api.OffsiteRestorePost
			last := s.Requests()[len(s.Requests())-1]
			err := json.Unmarshal([]byte(last.Body), &post)
			if err != nil || !strings.Contains(last.Line, test.backup+"/restore") || post.Replace != test.replaces || post.Overwrite != "" {
				t.Errorf("the request is %s %s: %v", last.Line, last.Body, err)
			}
		})
	}
}

func TestDeletionByNameCoversOneInstance(t *testing.T) {
	web := func(id string) api.BackupSubject { return api.BackupSubject{SubjectID: id, Name: "web"} }
	existing := func(id string, origins ...string) []api.BackupStatus {
		return []api.BackupStatus{{BackupSubject: web(id), Origins: origins}}
	}
	for name, test := range map[string]struct {
		here, elsewhere []api.BackupStatus
		listed, message string
	}{
		"recreated":            {existing("new"), nil, "bb", "are kept: 1"},
		"restored":             {existing("new", "old"), nil, "aa bb", "aborted"},
		"not backed up":        {existing("third"), nil, "", "no backups of its own"},
		"both deleted":         {nil, nil, "", "Several instances"},
		"moved away":           {nil, existing("old"), "bb", "aborted"},
		"shared origin":        {existing("new", "old"), existing("third", "old"), "bb", "aborted"},
		"from another project": {[]api.BackupStatus{{BackupSubject: web("new"), Project: "b"}}, nil, "", "of its own"},
		"restored elsewhere":   {existing("new"), existing("third", "new"), "bb", "aborted"},
	} {
		t.Run(name, func(t *testing.T) {
			s := withPlans(t, api.MissingPlan{})
			s.Reply("GET "+backups, []api.OffsiteBackup{{ID: "aa", BackupSubject: web("old")}, {ID: "bb", BackupSubject: web("new")}})
			s.Handle("GET /1.0/backup-status", func(w http.ResponseWriter, r *http.Request) {
				statuses := append([]api.BackupStatus{}, test.here...)
				if r.URL.Query().Has("all-projects") {
					statuses = append(statuses, test.elsewhere...)
				}
				w.Header().Set("Content-Type", "application/json")
				_ = json.NewEncoder(w).Encode(map[string]any{"type": "sync", "status_code": 200, "metadata": statuses})
			})
			s.Run("no\n", "backup", "delete", "web", "--all")
			listed := regexp.MustCompile("aa|bb").FindAllString(s.Stdout.String(), -1)
			if strings.Join(listed, " ") != test.listed || !strings.Contains(s.Stderr.String(), test.message) {
				t.Errorf("want the backups %q and %q:\n%s%s", test.listed, test.message, &s.Stdout, &s.Stderr)
			}
		})
	}
}
