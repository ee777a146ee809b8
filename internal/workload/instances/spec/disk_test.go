package spec

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSymlinksDoNotRevealFilesOutsideTheAllowedDirectory(t *testing.T) {
	top := t.TempDir()
	allowed := filepath.Join(top, "allowed")
	if err := os.MkdirAll(filepath.Join(allowed, "data"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(top, "secret"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"there": "../secret", "gone": "../nothing", "far": filepath.Join(top, "nothing")} {
		if err := os.Symlink(target, filepath.Join(allowed, name)); err != nil {
			t.Fatal(err)
		}
	}
	for source, want := range map[string]bool{"": false, "data": false, "nothing": true, "there": false, "gone": false, "far": false} {
		if got := isMissing(filepath.Join(allowed, source), allowed); got != want {
			t.Errorf("%q is missing: %v", source, got)
		}
	}
	if !isMissing(filepath.Join(allowed, "gone"), "") {
		t.Error("a link that leads nowhere is there for those who may show everything")
	}
}
