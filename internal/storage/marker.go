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
	"incusd/internal/durable"
)

// markFile is in the root of a pool that is a folder or a file system, and says to which pool that belongs. It is on
// the pool's own disk. So if the disk is not mounted, the empty mount point is not taken for the pool.
const markFile = ".incus-pool"

// probeSize is how many bytes are written to a folder to find out whether it can be a pool.
const probeSize = 64 << 10

// A mark is the contents of markFile. A damaged file gives the zero mark, which belongs to no pool.
type mark struct {
	ID    string `json:"id"`
	Owner string `json:"owner"`
	Name  string `json:"name"`
	// Kept is true if the folder existed before the pool. It then stays when the pool is removed.
	Kept bool `json:"kept,omitempty"`
}

func markOf(p Pool) mark { return mark{ID: p.ID, Owner: p.Owner, Name: p.Name} }

// isOf reports whether the mark is that of the pool. The name is for people only.
func (m mark) isOf(p Pool) bool { return m.ID == p.ID && m.Owner == p.Owner }

func (m mark) String() string {
	if m.Name == "" {
		return "an unknown storage pool"
	}
	return fmt.Sprintf("the storage pool %q (%s)", m.Name, m.ID)
}

// readMark reads the mark of a folder.
func readMark(folder string) (m mark, marked bool, err error) {
	data, err := os.ReadFile(filepath.Join(folder, markFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return mark{}, false, nil
	case err != nil:
		return mark{}, false, err
	case json.Unmarshal(data, &m) != nil:
		return mark{}, true, nil
	}
	return m, true, nil
}

// draft returns the temporary name in a folder for something that is not finished yet. It has the pool's key. So what a
// crash leaves is known to be the pool's, even without a mark.
func draft(folder string, p Pool) string { return filepath.Join(folder, ".incus-"+p.key()) }

// claim checks that data can be written to the folder, and marks it as the pool's. The mark appears as a whole, and
// only if there is none yet. So if two pools claim one folder, one of them is refused.
func claim(folder string, p Pool) error { return claimAs(folder, p, markOf(p)) }

func claimAs(folder string, p Pool, m mark) (err error) {
	name := draft(folder, p)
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
	switch err := os.Link(name, filepath.Join(folder, markFile)); {
	case errors.Is(err, fs.ErrExist):
		return checkUnclaimed(folder)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EOPNOTSUPP):
		return api.Errorf(api.ConfigInvalid, "'%s' is on a file system without hard links", folder).WithHint("choose a folder on another file system")
	case err != nil:
		return err
	}
	return durable.Sync(folder)
}

// checkUnclaimed refuses a folder that belongs to a pool, or that lies in the folder of a pool.
func checkUnclaimed(path string) error {
	real := resolve(path)
	for at := real; ; at = filepath.Dir(at) {
		// If a folder above cannot be read, it has no mark of this daemon.
		m, marked, err := readMark(at)
		switch {
		case marked && at == real:
			return api.Errorf(api.Conflict, "'%s' is %s already", path, m).WithHint("choose another folder: the volumes of that storage pool are in this one")
		case marked:
			return api.Errorf(api.Conflict, "'%s' lies in %s, at '%s'", path, m, at).WithHint("choose a folder outside of that storage pool")
		case err != nil && at == real && !errors.Is(err, unix.ENOTDIR):
			return err
		case at == filepath.Dir(at):
			return nil
		}
	}
}

// checkOwned fails with api.Unavailable if a folder does not have the pool's mark, and says what is there.
func checkOwned(folder string, p Pool) error {
	m, marked, err := readMark(folder)
	switch _, missing := os.Stat(folder); {
	case errors.Is(missing, fs.ErrNotExist):
		return api.Errorf(api.Unavailable, "Source path '%s' doesn't exist", folder).WithHint("mount or restore it; the pool comes back by itself")
	case errors.Is(err, unix.ENOTDIR):
		return api.Errorf(api.Unavailable, "Source path '%s' isn't a folder", folder)
	case err != nil:
		return err
	case !marked:
		return api.Errorf(api.Unavailable, "The storage pool %q isn't at '%s': the file %s is missing there. Is the disk not mounted?", p.Name, folder, markFile).
			WithHint("mount the disk; the pool comes back by itself")
	case !m.isOf(p):
		return api.Errorf(api.Unavailable, "'%s' is %s, not this one (%s)", folder, m, p.ID).WithHint("mount the right disk; the pool comes back by itself")
	}
	return nil
}

// release removes the pool from its folder. It calls empty, and removes the mark last, so that it can go on after a
// crash. It leaves a folder that is not the pool's alone. If there is something in that, kept says so.
func release(folder string, p Pool, empty func() error) (kept string, err error) {
	if err := removeFile(draft(folder, p)); err != nil {
		return "", err
	}
	m, marked, err := readMark(folder)
	switch {
	case errors.Is(err, unix.ENOTDIR):
		return fmt.Sprintf("'%s' isn't a folder", folder), nil
	case err != nil:
		return "", err
	case marked && !m.isOf(p):
		return fmt.Sprintf("'%s' is %s", folder, m), nil
	case !marked:
		if entries, err := os.ReadDir(folder); err == nil && len(entries) > 0 {
			return fmt.Sprintf("'%s' has no mark of the pool", folder), nil
		}
		return "", nil
	}
	if err := empty(); err != nil {
		return "", err
	}
	if err := removeFile(filepath.Join(folder, markFile)); err != nil {
		return "", err
	}
	return "", durable.Sync(folder)
}

// removeFile removes a file. It is harmless if there is none.
func removeFile(name string) error {
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) {
		return err
	}
	return nil
}

// removeFolder removes an empty folder. If there is something else, or something in the folder, that is not the pool's.
// It stays, and kept says so.
func removeFolder(path string) (kept string, err error) {
	switch err := unix.Rmdir(path); {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return "", nil
	case errors.Is(err, unix.ENOTEMPTY), errors.Is(err, unix.EEXIST):
		return fmt.Sprintf("'%s' has something in it that is not the pool's", path), nil
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.ENOTDIR):
		return fmt.Sprintf("'%s' is a mount point or a link", path), nil
	default:
		return "", fmt.Errorf("remove %s: %w", path, err)
	}
}
