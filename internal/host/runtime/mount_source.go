package runtime

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"

	"incusd/api"

	"golang.org/x/sys/unix"
)

// openSource opens the mount's source with O_PATH; the caller closes it. Anyone who can write below Within could plant
// a link at any moment, so the kernel confines the resolution to that directory; checking the path first would be racy.
func (m Mount) openSource() (int, error) {
	failed := func(err error) (int, error) { return -1, &fs.PathError{Op: "open", Path: m.Source, Err: err} }
	top := cmp.Or(m.Within, m.Source)
	above, err := unix.Open(top, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return failed(err)
	}
	rest, err := filepath.Rel(top, m.Source)
	if err != nil || rest == "." {
		return above, err
	}
	defer unix.Close(above)
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	for range 10 {
		var found int
		if found, err = unix.Openat2(above, rest, &how); err == nil {
			return found, nil
		}
		if !errors.Is(err, unix.EAGAIN) { // else something was renamed meanwhile
			break
		}
	}
	if errors.Is(err, unix.EXDEV) {
		err = api.Errorf(api.ProjectRestricted, "a symbolic link points outside %s", m.Within)
	}
	return failed(err)
}
