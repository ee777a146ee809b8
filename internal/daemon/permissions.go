package daemon

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// restrictPermissions revokes other users' permission to write to the state directory, and to read keys and stores. It
// logs each change, since the permission may have been used already. A file with another owner only causes a warning:
// that may be intended.
func (p Paths) restrictPermissions(log *slog.Logger) error {
	if err := restrict(p.Dir, 0o022, log); err != nil {
		return err
	}
	keys, err := os.ReadDir(p.Dir)
	if err != nil {
		return err
	}
	for _, entry := range keys {
		if entry.Type().IsRegular() && (strings.HasSuffix(entry.Name(), ".key") || strings.HasSuffix(entry.Name(), ".key.saving")) {
			if err := restrict(filepath.Join(p.Dir, entry.Name()), 0o077, log); err != nil {
				return err
			}
		}
	}
	return filepath.WalkDir(p.database(), func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !entry.IsDir() && !entry.Type().IsRegular() {
			return nil // the target of a link may belong to someone else
		}
		if info, err := entry.Info(); err == nil && entry.IsDir() && path != p.database() && info.Mode().Perm()&0o077 == 0 {
			return fs.SkipDir // other users cannot reach anything in this directory
		}
		return restrict(path, 0o077, log)
	})
}

// restrict removes the permissions in mask from a file or directory.
func restrict(path string, mask fs.FileMode, log *slog.Logger) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // files here come and go while a join is being resolved
	}
	if err != nil {
		return err
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 && int(owner.Uid) != os.Geteuid() {
		log.Warn("file is owned by another user, who can read and modify it; chown it to the daemon's user",
			"path", path, "uid", owner.Uid)
	}
	mode := info.Mode().Perm()
	if mode&mask == 0 {
		return nil
	}
	if err := os.Chmod(path, mode&^mask); err != nil {
		return err
	}
	log.Warn("revoked other users' access; replace this server's keys unless all local users are trusted",
		"path", path, "mode", mode.String(), "now", (mode &^ mask).String())
	return nil
}
