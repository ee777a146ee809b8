package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func requireRemoved(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%s is left: %v", path, err)
	}
}

func TestParallelRemovalEmptiesAWideTreeAndFollowsNoLink(t *testing.T) {
	base, outside := t.TempDir(), t.TempDir()
	tree, link, kept := filepath.Join(base, "tree"), filepath.Join(base, "link"), filepath.Join(outside, "kept")
	must(t, os.WriteFile(kept, []byte("data"), 0o644))
	for n := range 4 * removalHelpers {
		dir := filepath.Join(tree, fmt.Sprint(n%4), fmt.Sprint(n))
		must(t, os.MkdirAll(dir, 0o755))
		must(t, os.Symlink(outside, filepath.Join(dir, "symbolic")))
		must(t, os.Link(kept, filepath.Join(dir, "hard")))
		must(t, unix.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
	}
	removeInParallel(unix.AT_FDCWD, tree, 0, make(chan struct{}, removalHelpers))
	requireRemoved(t, tree)
	for _, suffix := range []string{"", "/"} {
		must(t, os.Symlink(outside, link))
		must(t, removeAll(link+suffix))
		requireRemoved(t, link)
	}
	if got, err := os.ReadFile(kept); string(got) != "data" {
		t.Errorf("the file outside the tree has %q: %v", got, err)
	}
}

func TestTreeThatIsTooDeepForTheParallelRemovalIsRemoved(t *testing.T) {
	tree := filepath.Join(t.TempDir(), "tree")
	must(t, os.MkdirAll(filepath.Join(tree, strings.Repeat("d/", 2*maxParallelDepth)), 0o755))
	removeInParallel(unix.AT_FDCWD, tree, 0, make(chan struct{}, removalHelpers))
	if _, err := os.Stat(tree); err != nil {
		t.Errorf("the parallel removal has exceeded its depth: %v", err)
	}
	must(t, removeAll(tree))
	requireRemoved(t, tree)
}
