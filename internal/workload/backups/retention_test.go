package backups

import (
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestRetentionExpiresOnlyWhatNoRuleAndNoSubjectNeeds(t *testing.T) {
	unchanged := func(*scenario) {}
	// The backups 0 and 1 contain the volume data. Without one of these rows, it is deleted.
	volume := func(s *scenario) {
		s.Add("entity", state.Entity{ID: "data", Kind: state.EntityVolume, Project: "default", Name: "data"})
	}
	loss := func(l state.Loss) func(*scenario) { return func(s *scenario) { s.Add("loss", l) } }
	byDefault := func(tag string, backups ...int) func(*scenario) {
		return func(s *scenario) {
			s.tag(tag, backups...)
			s.repository.Config["default.keep"] = "last=1"
		}
	}
	// deleted makes web an instance of the default schedule that was deleted some days ago.
	deleted := func(days int, change func(*scenario)) func(*scenario) {
		return func(s *scenario) {
			s.tag("default=0", 0, 1, 2, 3)
			change(s)
			delete(s.Rows, "instance")
			s.now = s.now.AddDate(0, 0, days)
		}
	}
	for _, test := range []struct {
		name, keep, want string
		change           func(*scenario)
	}{
		{"no rule", "", "", unchanged},
		{"last", "last=1", "0 1 2", unchanged},
		{"last of each day", "daily=2", "0 2", unchanged},
		{"days without a backup do not count", "daily=2", "0 2", func(s *scenario) { s.now = s.now.AddDate(1, 0, 0) }},
		{"a rule that is not used up keeps the oldest", "daily=7", "2", unchanged},
		{"any rule keeps", "last=2 daily=2", "0", unchanged},
		{"a defect neither counts nor expires", "last=2", "0", func(s *scenario) { s.backups[2].Original = "truncated" }},
		{"too large", "last=1", "", func(s *scenario) {
			s.repository.Maintenance.Misfits = []state.BackupMisfit{{Snapshot: "2", Subject: "web"}}
		}},
		{"deleted instance", "last=1", "", func(s *scenario) { delete(s.Rows, "instance") }},
		{"from a former project", "last=1", "2", func(s *scenario) { s.tag("project-id=former", 0, 1) }},
		{"in a former repository", "last=1", "", func(s *scenario) { s.web.Config[api.BackupsRepository] = "other" }},
		{"detached volume", "last=1", "0 2", volume},
		{"detached volume with a later backup", "last=1", "0 1", func(s *scenario) {
			volume(s)
			s.backups[2].Host = "data"
		}},
		{"lost volume", "last=1", "0 2", loss(state.Loss{ID: "data"})},
		{"origin of a lost volume", "last=1", "0 2", loss(state.Loss{ID: "restored", Origins: []string{"data"}})},
		{"dismissed volume", "last=1", "0 1 2", loss(state.Loss{ID: "data", Settled: true})},
		{"tenant", "last=1", "2", func(s *scenario) { s.restrict("allow") }},
		{"tenant without a rule", "", "", func(s *scenario) { s.restrict("allow") }},
		{"tenant above the minimum", "last=3", "0", func(s *scenario) {
			s.restrict("allow")
			s.repository.Config["restricted.keep"] = "last=2"
		}},
		{"default retention", "", "1 2", byDefault("default=0", 1, 2, 3)},
		{"default retention of an earlier connection", "", "", byDefault("default=5", 0, 1, 2, 3)},
		{"own rule before the default", "last=3", "0", byDefault("default=0", 0, 1, 2, 3)},
		{"deleted recently", "", "2", deleted(150, unchanged)},
		{"deleted long ago", "", "0 1 2", deleted(200, unchanged)},
		{"deleted, with a manual backup", "", "0 2", deleted(200, func(s *scenario) { s.tag("default=", 1) })},
		{"deleted, with its own rules", "", "", deleted(200, func(s *scenario) { s.tag(tagOwnRules, 3) })},
		{"deleted, with a volume that exists", "", "0 2", deleted(200, volume)},
		{"lost long ago", "", "", deleted(200, loss(state.Loss{ID: "web"}))},
		{"deleted by a tenant", "", "2", deleted(30, func(s *scenario) {
			s.restrict("allow")
			s.repository.Config["default.keep"] = "last=1"
		})},
		{"cluster state", "last=1", "0", func(s *scenario) {
			s.tag("type="+api.BackupOfCluster, 0, 1, 2, 3)
			s.repository.Config["cluster.keep"] = "last=3"
		}},
	} {
		s := newScenario(test.change)
		s.web.Config[api.BackupsKeep] = test.keep
		s.tag("volume=data/local/data", 0, 1)
		in := inspection{view: s.View(t), backups: s.list(t)}
		expired := in.expired(s.repository, s.now)
		slices.Sort(expired)
		if got := strings.Join(expired, " "); got != test.want {
			t.Errorf("%s: %q expire, want %q", test.name, got, test.want)
		}
	}
}
