package backupchoice_test

import (
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/shared/backupchoice"
)

type version struct{ backup api.OffsiteBackup }

func (v *version) Backup() *api.OffsiteBackup { return &v.backup }
func (v *version) SubjectID() string          { return v.backup.SubjectID }

// parseVersion parses a subject ID, followed by the marks of its backup.
func parseVersion(text string) *version {
	words := strings.Fields(text)
	b := api.OffsiteBackup{Foreign: slices.Contains(words, "foreign"), Predecessor: slices.Contains(words, "predecessor")}
	b.SubjectID = words[0]
	switch {
	case slices.Contains(words, "default"):
		b.DefaultFor = words[:1]
	case slices.Contains(words, "truncated"):
		b.Defect = api.BackupTruncated
	case slices.Contains(words, "future"):
		b.Defect = api.BackupInFuture
	}
	return &version{b}
}

func TestDefaultFollowsThePreferencesInOrder(t *testing.T) {
	for _, test := range []struct {
		name, lineage, versions string
		want                    int
	}{
		{"the order within a repository", "a", "a default, a", 0},
		{"the date among repositories", "a", "a default, a default", 1},
		{"this cluster before its predecessor", "a", "a default, a default predecessor", 0},
		{"a predecessor's default before an earlier backup", "a", "a, a default predecessor", 1},
		{"a predecessor before another cluster", "a", "a default predecessor, a default foreign", 0},
		{"the subject before its origin", "a o", "a default, o default", 0},
		{"the nearest origin", "a o p", "o default, p default", 0},
		{"an origin in place of a defect", "a o", "o default, a truncated", 0},
		{"an origin without a default", "a o", "o, o, o truncated", 1},
		{"this cluster's origin before another cluster's subject", "a o", "o default, a default foreign", 0},
		{"the nearest origin, also of another cluster", "a o p", "o default foreign, p default", 0},
		{"this cluster's backup of an origin", "a o", "o default, o default foreign", 0},
		{"a defect before a namesake", "a", "a truncated, b default", 0},
		{"the latest of the deleted", "", "a default, b default", 1},
		{"the latest of the deleted, if the existing one has no backup", "c", "a default, b default", 1},
		{"the latest of the deleted, despite a defect", "", "a default, b truncated", 1},
		{"the deleted of this cluster", "", "a default, b default foreign", 0},
		{"the deleted with a credible date", "", "a default, b future", 0},
	} {
		var versions []*version
		for text := range strings.SplitSeq(test.versions, ",") {
			versions = append(versions, parseVersion(text))
		}
		if got := slices.Index(versions, backupchoice.Default(versions, strings.Fields(test.lineage))); got != test.want {
			t.Errorf("%s: got version %d of %q, want %d", test.name, got, test.versions, test.want)
		}
	}
}
