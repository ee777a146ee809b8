package conf

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"incusd/api"
)

const (
	// lockTimeout bounds the wait for the configuration lock.
	lockTimeout       = 5 * time.Second
	lockRetryInterval = 20 * time.Millisecond
)

// withLock runs work under an exclusive lock on the user's directory, which it creates if necessary. Locking the
// directory itself leaves no lock file behind.
func withLock(d Dirs, work func() error) error {
	if d.User == "" {
		return api.Errorf(api.BadRequest, "Cannot determine the configuration directory").WithHint("set INCUS_CONF or HOME to a directory")
	}
	if err := os.MkdirAll(d.User, 0o700); err != nil {
		return err
	}
	dir, err := os.Open(d.User)
	if err != nil {
		return err
	}
	defer dir.Close() // releases the lock
	for end := time.Now().Add(lockTimeout); ; time.Sleep(lockRetryInterval) {
		err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		switch {
		case err == nil:
			return work()
		case !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR):
			return &fs.PathError{Op: "lock", Path: d.User, Err: err}
		case time.Now().After(end):
			return api.Errorf(api.Timeout, "Another incus command has held the lock on %s for %s", d.User, lockTimeout).
				WithHint("wait for it to finish, and try again")
		}
	}
}

// modeOf returns the mode of a file, or fallback if the file does not exist.
func modeOf(path string, fallback fs.FileMode) fs.FileMode {
	if info, err := os.Stat(path); err == nil {
		return info.Mode().Perm()
	}
	return fallback
}

// replaceFile writes a file atomically. If path is a symlink, its target is replaced.
func replaceFile(path string, data []byte, mode fs.FileMode) (err error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	_, err = f.Write(data)
	err = cmp.Or(err, f.Chmod(mode), f.Sync(), f.Close())
	if err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
