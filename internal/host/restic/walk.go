package restic

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// walk calls visit for all entries below a directory but directories, with the descriptor of their parent. It follows no
// symbolic link below the top. restic uses whole paths, so walk fails for one that does not fit into PATH_MAX when the top has the
// path seenAs.
func walk(ctx context.Context, top, seenAs string, visit func(dir int, entry fs.DirEntry) error) error {
	dir, err := os.OpenFile(top, unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return walkOpen(ctx, dir, unix.PathMax-1-len(seenAs), visit)
}

func walkOpen(ctx context.Context, dir *os.File, room int, visit func(int, fs.DirEntry) error) error {
	defer dir.Close()
	fd := int(dir.Fd())
	for ctx.Err() == nil {
		entries, err := dir.ReadDir(256)
		if errors.Is(err, io.EOF) {
			return nil
		}
		for i := 0; i < len(entries) && err == nil; i++ {
			left := room - len("/") - len(entries[i].Name())
			if left < 0 {
				return &os.PathError{Op: "open", Path: dir.Name() + "/" + entries[i].Name(), Err: unix.ENAMETOOLONG}
			}
			if !entries[i].IsDir() {
				err = visit(fd, entries[i])
				continue
			}
			name := dir.Name() + "/" + entries[i].Name()
			child, openErr := unix.Openat(fd, entries[i].Name(), unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
			if openErr != nil {
				return &os.PathError{Op: "open", Path: name, Err: openErr}
			}
			err = walkOpen(ctx, os.NewFile(uintptr(child), name), left, visit)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
