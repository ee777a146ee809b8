package archive

import (
	"archive/tar"
	"context"
	"os"
)

// Walk calls visit for each entry below a directory in a root file system, with a name that is relative to that directory. It does
// nothing if there is no such directory. It never leaves the root, even if a running container changes the files.
func Walk(ctx context.Context, rootfs, dir string, visit func(*tar.Header) error) error {
	source, err := openInRoot(rootfs, dir)
	if source == nil {
		return err
	}
	defer source.Close()
	s := &sender{ctx: ctx, links: map[inode]string{}}
	s.put = func(i item) error { return visit(i.Head) }
	s.file = func(_ *os.File, head *tar.Header) error { return visit(head) }
	if err := s.top(source); err != nil {
		return err
	}
	return s.directory(source, "")
}
