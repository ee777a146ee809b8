package daemon

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
)

// contents lists everything in dir, with modes and sizes.
func contents(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		out.WriteString(path + " " + info.Mode().String() + " " + info.ModTime().String() + "\n")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// The directories of Incus and LXD hold somebody's containers. The daemon must change nothing there, and must give no
// advice that would destroy them.
func TestDirectoryOfAnotherProductIsNotTouched(t *testing.T) {
	const sqlite = "SQLite format 3\x00\x10\x00\x01\x01"
	for _, tt := range []struct {
		name, says string
		files      map[string]string // an empty text stands for a directory
	}{
		{"Incus", "belongs to Incus", map[string]string{
			"database/local.db": sqlite, "database/global/db.bin": sqlite, "database/global/metadata1": "x", "containers/c1": "", "guestapi": "",
			"server.key": "k", "storage-pools": "",
		}},
		{"Incus, whose global database alone is there", "belongs to Incus", map[string]string{"database/global/metadata1": "x"}},
		{"Incus, whose database is on a disk that is not mounted", "belongs to Incus", map[string]string{"guestapi": "", "containers/c1": ""}},
		{"LXD", "belongs to LXD", map[string]string{"database/local.db": sqlite, "devlxd": "", "containers/c1": ""}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := testConfig(t)
			for name, text := range tt.files {
				path := filepath.Join(cfg.Paths.Dir, name)
				err := os.MkdirAll(filepath.Dir(path), 0o755)
				if err == nil && text == "" {
					err = os.MkdirAll(path, 0o777)
				} else if err == nil {
					err = os.WriteFile(path, []byte(text), 0o666)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			before := contents(t, cfg.Paths.Dir)
			_, err := Start(cfg)
			if !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), tt.says) || !strings.Contains(api.AsError(err).NextStep(), "INCUS_DIR=") {
				t.Errorf("got %v, hint %q", err, api.AsError(err).NextStep())
			}
			if _, err := cfg.Paths.NeedsStart(); !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("asked whether it is to be started: %v", err)
			}
			if after := contents(t, cfg.Paths.Dir); after != before {
				t.Errorf("it was changed:\n%s\nbefore:\n%s", after, before)
			}
		})
	}
}

// A state directory on a disk of its own is often a link, and the disk is not always there.
func TestDeadLinkIsNamed(t *testing.T) {
	dir := t.TempDir()
	gone := filepath.Join(dir, "disk")
	state := filepath.Join(dir, "state")
	stores := filepath.Join(dir, "other")
	if err := errors.Join(os.Symlink(gone, state), os.Mkdir(stores, 0o700), os.Symlink(gone, filepath.Join(stores, "database"))); err != nil {
		t.Fatal(err)
	}
	for path, link := range map[string]string{state: state, filepath.Join(state, "one"): state, stores: filepath.Join(stores, "database")} {
		err := Paths{Dir: path}.prepare()
		if !errors.Is(err, api.NotFound) || !strings.Contains(err.Error(), link+" is a symbolic link to "+gone+", which does not exist") {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := os.Lstat(gone); err == nil {
		t.Error("the directory was made where the disk belongs")
	}
}
