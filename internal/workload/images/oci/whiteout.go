package oci

import (
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
)

// applyWhiteout deletes the files of the lower layers that the entry with a resolved path hides. umoci could do that, but only by
// keeping all paths of the layer in memory.
func (r *RootFS) applyWhiteout(name string) error {
	if r.inLayer[pathKey(name)] {
		return nil // a repetition would only walk the directory again
	}
	r.inLayer[pathKey(name)] = true
	target, isOpaque := path.Dir(name), path.Base(name) == path.Base(opaqueRoot)
	if !isOpaque {
		target = path.Join(target, strings.TrimPrefix(path.Base(name), whiteout))
	}
	info, err := os.Lstat(filepath.Join(r.dir, target))
	if securejoin.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.walk(target, info.IsDir(), func(at string, _ bool) (bool, error) {
		if r.inLayer[pathKey(at)] || isOpaque && at == target {
			return true, nil
		}
		return false, os.RemoveAll(filepath.Join(r.dir, at))
	})
}

// walk visits a resolved path and the files below it. Unlike filepath.WalkDir, it never has a whole directory in memory.
func (r *RootFS) walk(name string, isDir bool, visit func(name string, isDir bool) (descend bool, err error)) error {
	if descend, err := visit(name, isDir); err != nil || !descend || !isDir {
		return err
	}
	dir, err := os.Open(filepath.Join(r.dir, name))
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		entries, err := dir.ReadDir(1) // package os buffers the system calls
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := r.walk(path.Join(name, entries[0].Name()), entries[0].IsDir(), visit); err != nil {
			return err
		}
	}
}
