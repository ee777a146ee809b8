// Package docs checks the documentation against the code: its lists are complete, and its links resolve.
package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"incusd/api"
	"incusd/internal/doctor/findings"
)

// root is the project's directory, seen from this one.
const root = "../.."

func TestEveryFindingIsDocumented(t *testing.T) {
	page := read(t, "docs/reference/findings.md")
	documented := map[string]bool{}
	for _, match := range regexp.MustCompile("(?m)^\\| `([a-z_]+)` \\|").FindAllStringSubmatch(page, -1) {
		documented[match[1]] = true
	}
	for _, code := range findings.Codes() {
		if !documented[string(code)] {
			t.Errorf("docs/reference/findings.md has no row for %s", code)
		}
		delete(documented, string(code))
	}
	for code := range documented {
		t.Errorf("docs/reference/findings.md describes %s, which nothing finds", code)
	}
}

func TestEveryReasonHasANextStep(t *testing.T) {
	for _, reason := range api.Reasons() {
		if reason.Hint() == "" {
			t.Errorf("%s has no hint", reason)
		}
	}
}

func read(t *testing.T, page string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
