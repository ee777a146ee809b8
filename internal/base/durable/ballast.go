package durable

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strconv"
)

// ballastFiles is the number of files in a Ballast, and so how often it can help before it is refilled.
const ballastFiles = 16

// A Ballast is a directory of files that exist only to be deleted when the disk is full. It provides the space that
// Allocate cannot: inodes, and blocks on a copy-on-write file system. Another writer may take that space first.
//
// The zero Ballast is always empty. The methods may be called concurrently.
type Ballast struct {
	Dir string
	// Size is the total size in bytes on a copy-on-write file system. Elsewhere a sixteenth of it suffices.
	Size int64
}

// Fill creates the missing files, unless that would take more than half of the free space.
func (b Ballast) Fill() error {
	if b.Dir == "" {
		return nil
	}
	if err := os.MkdirAll(b.Dir, 0o700); err != nil {
		return err
	}
	space, err := SpaceOf(b.Dir)
	if err != nil {
		return err
	}
	total := min(b.Size, space.Total/16)
	if !space.CopyOnWrite {
		total /= 16
	}
	if space.Free < 2*total {
		return nil
	}
	for i := range ballastFiles {
		if info, err := os.Stat(b.file(i)); err == nil && info.Size() > 0 {
			continue
		}
		if err := fillFile(b.file(i), total/ballastFiles); err != nil {
			return err
		}
	}
	return nil
}

func fillFile(path string, size int64) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	allocated, err := Allocate(path, size)
	switch {
	case allocated >= size:
		return os.Truncate(path, size)
	case err != nil && !errors.Is(err, errors.ErrUnsupported):
		return err
	}
	data := make([]byte, size)
	rand.Read(data) // ZFS only pretends to preallocate, and compresses zeros
	return os.WriteFile(path, data, 0o600)
}

// Release deletes one file. It reports false if none is left.
func (b Ballast) Release() bool {
	for i := 0; b.Dir != "" && i < ballastFiles; i++ {
		if os.Remove(b.file(i)) == nil {
			_ = Sync(b.Dir) // a file system may reuse the blocks only after a commit
			return true
		}
	}
	return false
}

// Retry calls write until it does not fail for lack of space, and releases a file before each repetition. It returns the
// last error.
func (b Ballast) Retry(write func() error) error {
	for {
		if err := write(); !IsFull(err) || !b.Release() {
			return err
		}
	}
}

func (b Ballast) file(i int) string { return filepath.Join(b.Dir, strconv.Itoa(i)) }
