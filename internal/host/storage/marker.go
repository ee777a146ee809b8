package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
)

// markerFile identifies the pool that owns a directory or file system. It is on the pool's own disk, so the empty mount
// point of a missing disk is not mistaken for the pool.
const markerFile = ".incus-pool"

// probeSize is the number of bytes written to check that a directory can hold a pool.
const probeSize = 64 << 10

// A marker is the content of markerFile. A corrupt file yields the zero marker, which belongs to no pool.
type marker struct {
	ID    string `json:"id"`
	Owner string `json:"owner"`
	Name  string `json:"name"` // only for messages
	// Kept is set if the directory existed before the pool, and so must outlive it.
	Kept bool `json:"kept,omitempty"`
}

func markerOf(p Pool) marker { return marker{ID: p.ID, Owner: p.Owner, Name: p.Name} }

func (m marker) key() string { return Pool{ID: m.ID, Owner: m.Owner}.key() }

func (m marker) belongsTo(p Pool) bool { return m.key() == p.key() }

func (m marker) String() string {
	if m.Name == "" {
		return "an unknown storage pool"
	}
	return fmt.Sprintf("the storage pool %q (%s)", m.Name, m.ID)
}

// readMarker reads the marker of a directory.
func readMarker(dir string) (m marker, marked bool, err error) {
	data, err := os.ReadFile(filepath.Join(dir, markerFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return marker{}, false, nil
	case err != nil:
		return marker{}, false, err
	case json.Unmarshal(data, &m) != nil:
		return marker{}, true, nil
	}
	return m, true, nil
}

const stagingPrefix = ".incus-"

// stagingPath returns the pool's temporary name in a directory. It contains the pool's key, so the remains of a crash
// can be attributed without a marker.
func stagingPath(dir string, p Pool) string { return filepath.Join(dir, stagingPrefix+p.key()) }

// claim checks that a directory is writable and marks it as the pool's. The marker is created atomically and
// exclusively, so only one of two competing pools succeeds.
func claim(dir string, p Pool) error { return claimAs(dir, p, markerOf(p)) }

func claimAs(dir string, p Pool, m marker) (err error) {
	name := stagingPath(dir, p)
	defer func() { err = errors.Join(err, removeFile(name)) }()
	if err := durable.Stage(name, make([]byte, probeSize), 0o666); err != nil {
		return err
	}
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := durable.Stage(name, append(text, '\n'), 0o666); err != nil {
		return err
	}
	switch err := os.Link(name, filepath.Join(dir, markerFile)); {
	case errors.Is(err, fs.ErrExist):
		return checkUnclaimed(dir)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EOPNOTSUPP):
		return api.Errorf(api.ConfigInvalid, "'%s' is on a file system without hard links", dir).
			WithHint("choose a directory on another file system")
	case err != nil:
		return err
	}
	return durable.Sync(dir)
}

// checkUnclaimed refuses a directory that belongs to a pool or lies within one.
func checkUnclaimed(path string) error {
	resolved := resolve(path)
	for at := resolved; ; at = filepath.Dir(at) {
		// An unreadable ancestor cannot have been marked by this daemon.
		m, marked, err := readMarker(at)
		switch {
		case marked && at == resolved:
			return api.Errorf(api.Conflict, "'%s' is already in use as %s", path, m).WithHint("choose another directory; " + recoverHint)
		case marked:
			return api.Errorf(api.Conflict, "'%s' is inside %s, at '%s'", path, m, at).WithHint("choose a directory outside of that storage pool")
		case err != nil && at == resolved && !errors.Is(err, unix.ENOTDIR):
			return err
		case at == filepath.Dir(at):
			return nil
		}
	}
}

// checkOwned fails with api.Unavailable unless a directory has the pool's marker.
func checkOwned(dir string, p Pool) error {
	m, marked, err := readMarker(dir)
	switch _, missing := os.Stat(dir); {
	case errors.Is(missing, fs.ErrNotExist):
		return api.Errorf(api.Unavailable, "Source path '%s' doesn't exist", dir).WithHint("mount or restore it; the pool recovers automatically")
	case errors.Is(err, unix.ENOTDIR):
		return api.Errorf(api.Unavailable, "Source path '%s' isn't a directory", dir)
	case err != nil:
		return err
	case !marked:
		return api.Errorf(api.Unavailable,
			"The storage pool %q isn't at '%s': the file %s is missing there. Is the disk not mounted?", p.Name, dir, markerFile).
			WithHint("mount the disk; the pool recovers automatically")
	case !m.belongsTo(p):
		return api.Errorf(api.Unavailable, "'%s' is %s, not this one (%s)", dir, m, p.ID).
			WithHint("mount the right disk; the pool recovers automatically")
	}
	return nil
}

// unclaim calls empty and then removes the pool's marker, so that it can be repeated after a crash. It does not touch a
// directory that is not the pool's; kept describes that unless it is empty.
func unclaim(dir string, p Pool, empty func() error) (kept string, err error) {
	if err := removeFile(stagingPath(dir, p)); err != nil {
		return "", err
	}
	m, marked, err := readMarker(dir)
	switch {
	case errors.Is(err, unix.ENOTDIR):
		return fmt.Sprintf("'%s' isn't a directory", dir), nil
	case err != nil:
		return "", err
	case marked && !m.belongsTo(p):
		return fmt.Sprintf("'%s' is %s", dir, m), nil
	case !marked:
		if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
			return fmt.Sprintf("'%s' lacks the pool's marker", dir), nil
		}
		return "", nil
	}
	if err := empty(); err != nil {
		return "", err
	}
	if err := removeFile(filepath.Join(dir, markerFile)); err != nil {
		return "", err
	}
	return "", durable.Sync(dir)
}
