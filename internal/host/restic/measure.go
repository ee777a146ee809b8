package restic

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Lengths describe the regular files of a tree. The sums are in bytes; a few sparse files would overflow an integer.
type Lengths struct {
	// Total is what a backup without a parent reads: the length of each file, with its holes, once for each of its names.
	Total float64
	// Allocated is the space that the files report. Each reflinked copy reports the blocks that it shares.
	Allocated float64
	// Longest is the path of the longest file, from the top of the tree.
	Longest string
}

// Measure returns the Lengths of a directory or a disk image. It reads no file. Those of a device are 0.
func Measure(ctx context.Context, top string) (Lengths, error) {
	var lengths Lengths
	var status unix.Stat_t
	add := func() {
		lengths.Total += float64(status.Size)
		lengths.Allocated += 512 * float64(status.Blocks) / float64(max(status.Nlink, 1))
	}
	top, err := filepath.EvalSymlinks(top)
	if err != nil {
		return lengths, err
	}
	if err := unix.Stat(top, &status); err != nil {
		return lengths, &os.PathError{Op: "stat", Path: top, Err: err}
	}
	if status.Mode&unix.S_IFMT != unix.S_IFDIR {
		add()
		lengths.Longest = filepath.Base(top)
		return lengths, nil
	}
	var longest int64
	err = walk(ctx, top, "", func(dir int, entry fs.DirEntry) error {
		if !entry.Type().IsRegular() {
			return nil
		}
		if err := unix.Fstatat(dir, entry.Name(), &status, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return os.NewSyscallError("stat", err)
		}
		add()
		if status.Size > longest {
			longest = status.Size
			parent, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", dir)) // the name alone serves if the path is too long
			lengths.Longest = strings.TrimPrefix(parent, top) + "/" + entry.Name()
		}
		return nil
	})
	return lengths, err
}
