package raftguard

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

func TestListNamesEveryScenarioAndNoOtherTest(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	must(t, err)
	listed := regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(string(doc), -1)
	declaration := regexp.MustCompile(`(?m)^func (Test\w+).*\n(\tplainAndGuarded)?`)
	files, err := filepath.Glob("*_test.go")
	must(t, err)
	for _, file := range files {
		source, err := os.ReadFile(file)
		must(t, err)
		for _, match := range declaration.FindAllStringSubmatch(string(source), -1) {
			if i := slices.Index(listed, match[1]); i >= 0 {
				listed = slices.Delete(listed, i, i+1)
			} else if match[2] != "" {
				t.Errorf("doc.go does not list %s", match[1])
			}
		}
	}
	if len(listed) > 0 {
		t.Errorf("doc.go lists tests that do not exist: %v", listed)
	}
}
