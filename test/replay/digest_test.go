package replay

import (
	"bytes"
	"crypto/sha256"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/internal/state"
)

// A member that has loaded a snapshot must have the digest of one that has applied every entry, or the doctor raises a false alarm.
func TestSnapshotsDoNotChangeTheDigest(t *testing.T) {
	paths, _ := filepath.Glob(filepath.Join(*logs, "*.log")) // the pattern is valid
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			lines := readLines(t, path)
			continuous, restored := state.New(), state.New()
			for n, line := range lines {
				for _, store := range []*state.Store{continuous, restored} {
					if err := applyLine(store, line, sha256.New(), map[string]bool{}); err != nil {
						t.Fatal(err)
					}
				}
				if n%max(1, len(lines)/150) != 0 {
					continue
				}
				var snapshot bytes.Buffer
				if err := restored.View().Persist(&snapshot); err != nil {
					t.Fatal(err)
				}
				if err := restored.Restore(&snapshot); err != nil {
					t.Fatal(err)
				}
				got := digestOf(t, restored)
				for table, want := range digestOf(t, continuous) {
					if got[table] != want {
						t.Fatalf("line %d: the table %s differs:\n%s", n+1, table, cmp.Diff(recordsOf(t, continuous), recordsOf(t, restored)))
					}
				}
			}
		})
	}
}

func digestOf(t *testing.T, store *state.Store) state.Digest {
	digest, err := store.View().Digest(func() error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	return digest
}

func recordsOf(t *testing.T, store *state.Store) []string {
	var snapshot strings.Builder
	if err := store.View().Persist(&snapshot); err != nil {
		t.Fatal(err)
	}
	return strings.Split(snapshot.String(), "\n")
}
