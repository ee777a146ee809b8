package state

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestRewordingsMatchTheReleasedTexts(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	var code strings.Builder
	for _, name := range files {
		if !strings.HasPrefix(name, "wording") && !strings.HasSuffix(name, "_test.go") {
			data, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			code.Write(data)
		}
	}
	for _, r := range rewordings {
		for _, literal := range formatVerb.Split(r.released, -1) {
			if !strings.Contains(code.String(), literal) {
				t.Errorf("no command produces %q", r.released)
			}
		}
		if !slices.Equal(formatVerb.FindAllString(r.released, -1), formatVerb.FindAllString(r.current, -1)) {
			t.Fatalf("%q and %q have different verbs", r.released, r.current)
		}
		released, want := formatVerb.ReplaceAllString(r.released, "<arg>"), formatVerb.ReplaceAllString(r.current, "<arg>")
		if got := rewordText(released); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRewordingLeavesQuotedTextAlone(t *testing.T) {
	const text = `Invalid value "The object is gone"`
	if got := rewordText(text); got != text {
		t.Errorf("got %q", got)
	}
}
