package buildinfo

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestProgramBuiltWithoutMakeKnowsItsRelease(t *testing.T) {
	file, err := os.ReadFile("VERSION")
	if err != nil {
		t.Fatal(err)
	}
	if got, _, _ := strings.Cut(Version(), "+"); got != strings.TrimSpace(string(file)) {
		t.Errorf("the version is %q, and the file has %q", Version(), file)
	}
}

func TestSuffixNamesTheCommitAndUncommittedChanges(t *testing.T) {
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "1a2b3c4d5e6f"}
	for want, settings := range map[string][]debug.BuildSetting{
		"":                  {{Key: "GOOS", Value: "linux"}},
		"+g1a2b3c4":         {revision, {Key: "vcs.modified", Value: "false"}},
		"+g1a2b3c4+changed": {{Key: "vcs.modified", Value: "true"}, revision},
	} {
		if got := commitSuffix(settings); got != want {
			t.Errorf("%v: got %q, want %q", settings, got, want)
		}
	}
}
