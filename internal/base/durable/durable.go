// Package durable changes files so that the change survives a power failure once the call has returned.
//
// A new name is durable only after its directory has been synced. The functions here do that, unless their comments say
// otherwise.
package durable

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// Sync flushes files, block devices or the entries of directories, in order. It stops at the first error.
func Sync(paths ...string) error {
	for _, path := range paths {
		if err := syncAndClose(os.Open(path)); err != nil {
			return err
		}
	}
	return nil
}

// SyncFS flushes the whole file system that contains path. It can miss the errors of earlier writes; see WriteFS.
func SyncFS(path string) error {
	return WriteFS(path, func() error { return nil })
}

// Rename renames a file or directory and syncs the directory of the new name.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(filepath.Dir(to))
}

// WriteFile atomically creates or replaces a file. A crash can leave a hidden temporary file beside it.
func WriteFile(path string, data []byte, perm fs.FileMode) error {
	dir := filepath.Dir(path)
	if err := renameio.WriteFile(path, data, perm, renameio.WithTempDir(dir)); err != nil {
		return err
	}
	return Sync(dir)
}

// WriteFileIn is WriteFile for a path that must not escape from root. The temporary file is directly in root.
func WriteFileIn(root *os.Root, path string, data []byte, perm fs.FileMode) error {
	if err := renameio.WriteFile(path, data, perm, renameio.WithRoot(root)); err != nil {
		return err
	}
	return syncAndClose(root.Open(filepath.Dir(path)))
}

// Stage writes and syncs a new file, which the caller then renames or links into place. It is not atomic and does not
// sync the directory. An existing file is unlinked first, so that its mode and its other hard links have no effect.
func Stage(path string, data []byte, perm fs.FileMode) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	if _, err := file.Write(data); err != nil {
		return errors.Join(err, file.Close())
	}
	return syncAndClose(file, nil)
}

func syncAndClose(file *os.File, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

// WriteJSON is WriteFile for the JSON of a value. Only the owner may read the file.
func WriteJSON(path string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return WriteFile(path, data, 0o600)
}

// ReadJSON decodes a file into value.
func ReadJSON(path string, value any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}

// IgnoreMissing returns err, unless that says that a file does not exist.
func IgnoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
