// Package docs holds the documents to the code: what they list is complete, and what
// they point at is there.
package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/health"
	"incusd/internal/schema"
)

// root is the project's folder, seen from this one.
const root = "../.."

func TestEveryFindingIsDocumented(t *testing.T) {
	page := read(t, "docs/doctor.md")
	documented := map[string]bool{}
	for _, match := range regexp.MustCompile("(?m)^\\| `([a-z_]+)` \\|").FindAllStringSubmatch(page, -1) {
		documented[match[1]] = true
	}
	for _, code := range health.Codes() {
		if !documented[string(code)] {
			t.Errorf("docs/doctor.md has no row for %s", code)
		}
		delete(documented, string(code))
	}
	for code := range documented {
		t.Errorf("docs/doctor.md describes %s, which nothing finds", code)
	}
}

func TestEveryProjectKeyIsDocumented(t *testing.T) {
	page := read(t, "docs/projects.md") + gapRows(schema.Gaps()["project"])
	for _, key := range schema.ProjectKeys() {
		short := key[strings.LastIndexByte(strings.TrimSuffix(key, "."), '.')+1:]
		if !strings.Contains(page, "`"+key) && !strings.Contains(page, "`."+short+"`") {
			t.Errorf("docs/projects.md does not explain %s", key)
		}
	}
}

func TestEveryReasonHasANextStep(t *testing.T) {
	for _, reason := range api.Reasons() {
		if reason.Hint() == "" {
			t.Errorf("%s has no hint", reason)
		}
	}
}

func TestLinksLeadSomewhere(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]*))?\)`)
	for _, page := range pages(t) {
		for _, match := range link.FindAllStringSubmatch(read(t, page), -1) {
			target, section := match[1], match[2]
			if strings.Contains(target, "://") {
				continue
			}
			file := page
			if target != "" {
				file = filepath.Join(filepath.Dir(page), target)
			}
			if _, err := os.Stat(filepath.Join(root, file)); err != nil {
				t.Errorf("%s links to %s, which is not there", page, file)
			} else if section != "" && !slices.Contains(sections(read(t, file)), section) {
				t.Errorf("%s links to the section %s of %s, which is not there", page, section, file)
			}
		}
	}
}

// The command line, errors and comments name pages, too.
func TestPagesThatTheCodeNamesAreThere(t *testing.T) {
	name := regexp.MustCompile(`docs/[a-z-]+\.md`)
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		data, err := os.ReadFile(path)
		for _, page := range name.FindAllString(string(data), -1) {
			if _, missing := os.Stat(filepath.Join(root, page)); missing != nil {
				t.Errorf("%s names %s, which is not there", path, page)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// sections are the names by which links find the headings of a page.
func sections(page string) []string {
	var all []string
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(page, -1) {
		plain := regexp.MustCompile(`[^\p{L}\p{N} _-]`).ReplaceAllString(strings.ToLower(heading[1]), "")
		all = append(all, strings.ReplaceAll(plain, " ", "-"))
	}
	return all
}

// pages are all documents, relative to root.
func pages(t *testing.T) []string {
	t.Helper()
	var all []string
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md"} {
		found, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, page := range found {
			rel, err := filepath.Rel(root, page)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, rel)
		}
	}
	return all
}

func read(t *testing.T, page string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
