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
	must(t, os.Symlink(outside, link))
	must(t, removeAll(link))
	requireRemoved(t, link)
	if got, err := os.ReadFile(kept); string(got) != "data" {
		t.Errorf("the file outside the tree has %q: %v", got, err)
	}
}

func TestTreeBeyondTheBoundsOfTheParallelRemovalIsRemoved(t *testing.T) {
	tree := filepath.Join(t.TempDir(), "tree")
	must(t, os.MkdirAll(filepath.Join(tree, strings.Repeat("d/", 2*maxParallelDepth)), 0o755))
	for n := range 2*removalBatch + 1 {
		must(t, os.WriteFile(filepath.Join(tree, fmt.Sprint(n)), nil, 0o644))
	}
	must(t, removeAll(tree))
	requireRemoved(t, tree)
}
