package compare

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// An opener opens the entries of a listing below a top directory. It keeps the ancestors of the latest entry open, so that
// neither the depth of a tree nor PATH_MAX matters.
type opener struct {
	top string
	// ancestors has the open directories, by depth.
	ancestors []ancestor
}

type ancestor struct {
	entry  *entry
	handle int
}

func (o *opener) close() { o.closeFrom(0) }

func (o *opener) closeFrom(depth int) {
	for _, a := range o.ancestors[depth:] {
		unix.Close(a.handle)
	}
	o.ancestors = o.ancestors[:depth]
}

// open returns an O_PATH handle of an entry. Unlike an ordinary open, that has no effect on a device or a FIFO.
func (o *opener) open(e *entry) (handle int, err error) {
	var closed []*entry
	dir := e.parent
	for ; dir != nil && !o.has(dir); dir = dir.parent {
		closed = append(closed, dir)
	}
	o.closeFrom(int(e.Depth) - len(closed))
	for _, dir := range slices.Backward(closed) {
		if handle, err = o.openChild(dir); err != nil {
			return -1, err
		}
		o.ancestors = append(o.ancestors, ancestor{dir, handle})
	}
	return o.openChild(e)
}

func (o *opener) has(dir *entry) bool {
	return int(dir.Depth) < len(o.ancestors) && o.ancestors[dir.Depth].entry == dir
}

// openChild opens the top, or an entry of the last of the ancestors.
func (o *opener) openChild(e *entry) (handle int, err error) {
	if e.parent == nil {
		return unix.Open(o.top, unix.O_PATH|unix.O_CLOEXEC, 0) // the path of a device is a symbolic link
	}
	return unix.Openat(o.ancestors[e.Depth-1].handle, e.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

// pathOf returns a path that leads to the inode of a handle, even if that is a symbolic link.
func pathOf(handle int) string { return fmt.Sprintf("/proc/self/fd/%d", handle) }

// openForReading opens the inode of a handle.
func openForReading(handle int) (fd int, err error) {
	return unix.Open(pathOf(handle), unix.O_RDONLY|unix.O_NOATIME|unix.O_CLOEXEC, 0)
}
