package archive

import (
	"archive/tar"
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Walk calls visit for each entry below a directory in a root file system, with a name that is relative to that directory. It does
// nothing if there is no such directory. It never leaves the root, even if a running container changes the files.
func Walk(ctx context.Context, rootfs, dir string, visit func(*tar.Header) error) error {
	source, err := openInRoot(rootfs, dir, unix.O_DIRECTORY)
	if source == nil {
		return err
	}
	defer source.Close()
	s := &sender{ctx: ctx, put: visit, links: map[inode]CompactPath{}}
	s.file = func(_ *os.File, head *tar.Header) error { return visit(head) }
	if err := s.top(source); err != nil {
		return err
	}
	return s.directory(source, "")
}

// HasAttribute reports whether an entry of Walk has an extended attribute.
func HasAttribute(head *tar.Header, name string) bool {
	_, ok := head.PAXRecords[attribute+name]
	return ok
}

// Resolve returns an absolute path in a root file system without the symbolic links to directories, as far as those exist.
func Resolve(rootfs, name string) string {
	name = path.Join("/", name)
	if name == "/" {
		return name
	}
	dir, _ := openInRoot(rootfs, name, unix.O_DIRECTORY)
	if dir == nil {
		return path.Join(Resolve(rootfs, path.Dir(name)), path.Base(name))
	}
	defer dir.Close()
	top, _ := filepath.EvalSymlinks(rootfs)
	onHost, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()))
	if inside, ok := strings.CutPrefix(onHost, top+"/"); ok && top != "" {
		return "/" + inside
	}
	return name
}
