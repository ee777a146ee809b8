package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func requireFile(t *testing.T, path, content string, perm fs.FileMode) {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	info, err := os.Stat(path)
	must(t, err)
	if string(data) != content || info.Mode() != perm {
		t.Errorf("%s has %q and mode %v, want %q and %v", path, data, info.Mode(), content, perm)
	}
}

func TestWritesReplaceTheFileInsteadOfModifyingIt(t *testing.T) {
	for name, write := range map[string]func(string, []byte, fs.FileMode) error{"WriteFile": WriteFile, "Stage": Stage} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
			must(t, write(file, []byte("old"), 0o600))
			must(t, os.Link(file, link))
			must(t, write(file, []byte("new"), 0o600))
			requireFile(t, file, "new", 0o600)
			requireFile(t, link, "old", 0o600)
			if entries, _ := os.ReadDir(dir); len(entries) != 2 {
				t.Errorf("the directory has %v", entries)
			}
		})
	}
}

func TestStageDoesNotInheritTheModeOfALeftover(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(file, nil, 0o644))
	must(t, Stage(file, []byte("secret"), 0o600))
	requireFile(t, file, "secret", 0o600)
}

func TestWriteFileInStaysInItsRoot(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	must(t, errors.Join(os.Mkdir(filepath.Join(dir, "sub"), 0o700), os.Symlink(outside, filepath.Join(dir, "link"))))
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	must(t, WriteFileIn(root, "sub/file", []byte("x"), 0o600))
	requireFile(t, filepath.Join(dir, "sub", "file"), "x", 0o600)
	if err := WriteFileIn(root, "link/file", nil, 0o600); err == nil {
		t.Error("a symbolic link out of the root was followed")
	}
}

func TestMissingPathsAreReported(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	for name, err := range map[string]error{"Sync": Sync(dir, missing), "SyncFS": SyncFS(missing), "Rename": Rename(missing, missing+"2")} {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
