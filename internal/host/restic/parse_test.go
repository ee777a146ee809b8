package restic

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"incusd/api"
)

func FuzzOutput(f *testing.F) {
	f.Add("Save(<data/12>) returned error, retrying after 1s: Post \"http://u:p@h/\": no space left on device\n", 7)
	f.Add("Load(<key/1>, 0, 0) operation successful after 1 retries\nFatal: \x1b[2J the-secret\xff\n", 1)
	f.Add(`{"message_type":"error","error":{"message":"read: the-secret"},"item":"/backup/root/a"}`+"\n", 100)
	f.Add(`[{"id":"a","tags":["incusd-files=1"],"summary":{"total_files_processed":1}},{"tags":["incusd-files=x"]}]`, 3)
	f.Add("restic 0.18.0 compiled with go1.24.4\n[0:01] 50.00%  1 / 2 packs\n", 5)
	f.Fuzz(func(t *testing.T, text string, chunk int) {
		r := Repository{URL: "rest:http://user:the-secret@host/", Password: "the-password"}
		o := newOutput(r, command{kind: bulk})
		stdout, stderr := o.stdout(), o.stderr()
		for part := range slices.Chunk([]byte(text), max(chunk, 1)) {
			stdout.Write(part)
			stderr.Write(part)
		}
		if len(o.messages) > maxMessages || len(o.retries) > maxRetries {
			t.Errorf("kept %d messages and %d retries", len(o.messages), len(o.retries))
		}
		message := parseMessage([]byte(text))
		for _, err := range []error{
			o.failure(), o.overdue(-1), exitError(r, 1, strings.Join(o.messages, "; ")), restoreError(r, message), skippedSnapshot(r, message),
		} {
			if err == nil {
				continue
			}
			s := err.Error()
			hasSecret := strings.Contains(s, "the-secret") || strings.Contains(s, "the-password")
			if hasSecret || len(s) > 1000 || !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
				t.Errorf("the error is %q", s)
			}
		}
		var stored []storedSnapshot
		if json.Unmarshal([]byte(text), &stored) == nil {
			if converted := convertSnapshots(stored); len(converted) != len(stored) {
				t.Errorf("converted %d snapshots to %v", len(stored), converted)
			}
		}
		if version := parseVersion([]byte(text)); version != "" && len(versionNumbers(version)) != 3 {
			t.Errorf("the version is %q", version)
		}
	})
}

func FuzzRepositoryURL(f *testing.F) {
	for _, url := range []string{"/mnt/a", "sftp:u@h:/a", "sftp://u@[::1]:22//a", "rest:https://u:p@h/a", "s3:h/bucket"} {
		f.Add(url)
	}
	f.Fuzz(func(t *testing.T, url string) {
		RedactURL(url)
		address, isSFTP := strings.CutPrefix(url, "sftp:")
		if checkURL(url) != nil || !isSFTP {
			return
		}
		command := new(Client).sshCommand(address)
		_, destination, _ := strings.Cut(command, " -s ")
		if len(strings.Fields(destination)) != 2 || destination[0] == '-' || strings.ContainsAny(command, `"'\,`) {
			t.Errorf("%q is reached by %q", url, command)
		}
	})
}

func TestRepositoryIsValidatedWithoutShowingSecrets(t *testing.T) {
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "hidden"}
	for _, c := range []struct {
		url   string
		env   map[string]string
		valid bool
	}{
		{"/mnt/backup", nil, true}, {"sftp:u@h:/a", nil, true}, {"sftp://u@[::1]:22//a", nil, true},
		{"rest:https://u:hidden@h/a", nil, true}, {"s3:https://h/bucket", keys, true}, {"s3:h/bucket/a", keys, true},
		{"", nil, false}, {"/", nil, false}, {"relative", nil, false}, {"rclone:a:", nil, false}, {"/a\n", nil, false},
		{"sftp:-oOption=a:/a", nil, false}, {"sftp://u:hidden@h//a", nil, false}, {"rest:https://u:hidden/x@h/", nil, false},
		{"s3:https://h/bucket", nil, false}, {"s3:https://a:hidden@h/bucket", keys, false}, {"/mnt/backup", keys, false},
		{"rest:https://h/", map[string]string{"HTTPS_PROXY": "http://u:hidden@proxy:3128"}, true},
		{"rest:https://h/", map[string]string{"HTTP_PROXY": "http://proxy:3128"}, false},
		{"rest:https://h/", map[string]string{"HTTPS_PROXY": "u:hidden proxy"}, false},
		{"rest:https://h/", map[string]string{"RESTIC_PASSWORD_COMMAND": "hidden"}, false},
	} {
		err := CheckRepository(Repository{URL: c.url, Password: "p", Env: c.env})
		if c.valid && err != nil || !c.valid && !errors.Is(err, api.BadRequest) {
			t.Errorf("%q: %v", c.url, err)
		}
		if strings.Contains(RedactURL(c.url), "hidden") || err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q is shown as %q: %v", c.url, RedactURL(c.url), err)
		}
	}
}

func TestPolicyKeepsTheLatestSnapshotOfEachPeriod(t *testing.T) {
	var snapshots []Snapshot
	for i, stamp := range []string{
		"2025-06-01 00:00", "2025-12-28 23:00", "2025-12-31 10:00", "2026-01-01 10:00", "2026-01-02 09:00", "2026-01-02 10:00",
		"2026-01-02 10:30",
	} {
		at, _ := time.Parse("2006-01-02 15:04", stamp)
		snapshots = append(snapshots, Snapshot{ID: string(rune('a' + i)), Time: at})
	}
	for keep, want := range map[Keep]string{
		{}: "", {Last: 2}: "abcde", {Hourly: 2}: "abcdf", {Daily: 3}: "abef", {Weekly: 2}: "acdef", {Monthly: 2}: "abdef",
		{Yearly: 2}: "abdef", {Yearly: 3}: "bdef", {Last: 2, Weekly: 2}: "acde", {Last: -1}: "",
	} {
		if got := strings.Join(keep.Expired(snapshots, snapshots[len(snapshots)-1].Time), ""); got != want {
			t.Errorf("%+v forgets %q, want %q", keep, got, want)
		}
	}
}

func TestSnapshotsFromTheFutureDisplaceNoOthers(t *testing.T) {
	now := time.Now()
	var snapshots []Snapshot
	for i, days := range []int{-3, -2, -1, 365, 366} {
		snapshots = append(snapshots, Snapshot{ID: string(rune('a' + i)), Time: now.AddDate(0, 0, days)})
	}
	if got := (Keep{Daily: 2}).Expired(snapshots, now); !slices.Equal(got, []string{"a"}) {
		t.Errorf("the policy forgets %q", got)
	}
}

func TestSnapshotThatAnAdministratorHasEditedStaysComplete(t *testing.T) {
	const start = `"tags":["incusd-files=3"],"summary":{"backup_start":"2026-01-01T00:00:00Z",`
	const listing = `[{"id":"rewritten",` + start + `"files_new":1,"files_changed":1,"files_unmodified":1,"total_files_processed":2}},
		{"id":"copied by restic 0.14","tags":["incusd-files=3"]},
		{"id":"partial",` + start + `"files_new":2,"total_files_processed":2}}]`
	var stored []storedSnapshot
	if err := json.Unmarshal([]byte(listing), &stored); err != nil {
		t.Fatal(err)
	}
	for _, s := range convertSnapshots(stored) {
		if s.Incomplete != (s.ID == "partial") {
			t.Errorf("the snapshot %q is incomplete: %t", s.ID, s.Incomplete)
		}
	}
}

func TestEditedSnapshotWithoutASummaryCountsAsTruncated(t *testing.T) {
	repaired := convertSnapshots([]storedSnapshot{{ID: "repaired by restic 0.16", Original: "saved", Tags: []string{"incusd-files=3"}}})
	if got, err := new(Client).IsTruncated(t.Context(), Repository{}, repaired[0]); !got || err != nil {
		t.Errorf("the snapshot is truncated: %t, %v", got, err)
	}
}

func TestRetryThatIsSlowButAdvancesIsNotOverdue(t *testing.T) {
	o := newOutput(Repository{}, command{kind: upload})
	o.retries["Save"] = retry{first: time.Now().Add(-time.Hour), last: time.Now().Add(-time.Hour)}
	if err := o.overdue(time.Minute); err != nil {
		t.Error(err)
	}
	if o.track("Save", "reset"); o.overdue(time.Minute) == nil {
		t.Error("a request may fail for an hour")
	}
}
