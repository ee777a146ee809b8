package runtime

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSourceOfAMountDoesNotLeaveItsDirectory(t *testing.T) {
	top := t.TempDir()
	allowed := filepath.Join(top, "allowed")
	for _, dir := range []string{"allowed/a/b", "secret"} {
		if err := os.MkdirAll(filepath.Join(top, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(allowed, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"inside": "a/b", "outside": "../secret", "absolute": filepath.Join(top, "secret"), "a/up": "../../secret"} {
		if err := os.Symlink(target, filepath.Join(allowed, name)); err != nil {
			t.Fatal(err)
		}
	}
	for source, want := range map[string]string{
		"": "folder", "a/b": "folder", "file": "file", "inside": "folder",
		"outside": "points outside", "absolute": "points outside", "a/up": "points outside", "outside/x": "points outside", "nothing": "no such file",
	} {
		m := Mount{Source: filepath.Join(allowed, source), Within: allowed}
		isDir, err := m.isDir()
		got := map[bool]string{true: "folder", false: "file"}[isDir]
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || errors.Is(err, fs.ErrNotExist) != (want == "no such file") {
			t.Errorf("%s: %s, want %s", source, got, want)
		}
		if m.Within = ""; want == "points outside" && source != "outside/x" {
			if _, err := m.isDir(); err != nil {
				t.Errorf("%s, where links may lead everywhere: %v", source, err)
			}
		}
	}
}

// isDir reports whether the mount's source is a directory, and not a file.
func (m Mount) isDir() (bool, error) {
	source, err := m.openSource()
	if err != nil {
		return false, err
	}
	defer unix.Close(source)
	var info unix.Stat_t
	err = unix.Fstat(source, &info)
	return info.Mode&unix.S_IFMT == unix.S_IFDIR, err
}

func TestMountThatComesTooLateLeavesItsSourceAlone(t *testing.T) {
	source, before := t.TempDir(), runtime.NumGoroutine()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	isOpen := func() bool {
		files, _ := os.ReadDir("/proc/self/fd")
		return slices.ContainsFunc(files, func(file fs.DirEntry) bool {
			var there, here unix.Stat_t
			return unix.Stat(source, &here) == nil && unix.Stat("/proc/self/fd/"+file.Name(), &there) == nil && there.Ino == here.Ino && there.Dev == here.Dev
		})
	}
	c := &live{running: running{Spec: Spec{Privileged: true}}}
	for range 100 { // it may also come in time
		if tree, _, err := (Mount{Source: source}).ready(ctx, c); err == nil {
			unix.Close(tree)
		}
	}
	for runtime.NumGoroutine() > before { // all have come
		runtime.Gosched()
	}
	if isOpen() {
		t.Error("the source stays in use")
	}
}
