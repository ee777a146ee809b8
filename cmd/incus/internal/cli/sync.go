package cli

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A write that has succeeded can still fail on its way to the disk, and only a sync reports that.

// Sync flushes w if it is a regular file or a block device, as a redirected stdout may be.
func Sync(w io.Writer) error {
	file, ok := w.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() && info.Mode().Type() != fs.ModeDevice {
		return err
	}
	return ignoreUnsyncable(file.Sync())
}

func ignoreUnsyncable(err error) error {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// Rename renames a file, and syncs the new name unless its directory cannot be read.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return err
	}
	defer dir.Close()
	return ignoreUnsyncable(dir.Sync())
}

// WriteTree calls write, which creates files below root, and then flushes their file system at once.
func WriteTree(root *os.Root, write func() error) error {
	dir, err := root.Open(".") // a later descriptor could miss an error
	if err != nil {
		return err
	}
	defer dir.Close()
	err = write()
	if syncErr := unix.Syncfs(int(dir.Fd())); syncErr != nil {
		return errors.Join(err, &os.PathError{Op: "sync", Path: root.Name(), Err: syncErr})
	}
	return err
}
