package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"incusd/api"
)

// maxSymlinks is how many symbolic links a path may contain, as in the kernel.
const maxSymlinks = 40

// A fileView is the file system that a container will see, before it is started. It maps mount points in the container
// to host directories. An empty directory name stands for a file system that does not exist yet.
type fileView map[string]string

func newFileView(rootfs string) fileView {
	return fileView{"/": rootfs, "/dev": "", "/proc": "", "/sys": ""}
}

// readlink returns the target of a symbolic link, or "" for any other file. The file's parents must not be links.
func (v fileView) readlink(file string) (string, error) {
	point := file
	dir, mounted := v[point]
	for ; !mounted; dir, mounted = v[point] {
		point = path.Dir(point)
	}
	switch {
	case point == file:
		return "", nil
	case dir == "":
		return "", fs.ErrNotExist
	}
	root, err := os.OpenRoot(dir) // another container may replace a parent with a link at any moment
	if err != nil {
		return "", err
	}
	defer root.Close()
	name := strings.TrimPrefix(file[len(point):], "/")
	if info, err := root.Lstat(name); err != nil || info.Mode()&fs.ModeSymlink == 0 {
		return "", err
	}
	return root.Readlink(name)
}

// resolve returns the path of a file without symbolic links. The file may be missing, but not the target of a link.
func (v fileView) resolve(file string) (resolved string, exists bool, err error) {
	resolved = "/"
	rest := strings.Split(file, "/")
	own := len(rest) // how many elements at the end of rest come from file and not from a link
	for links := 0; len(rest) > 0; {
		next, fromLink := path.Join(resolved, rest[0]), len(rest) > own
		rest = rest[1:]
		own = min(own, len(rest))
		target, err := v.readlink(next)
		exists = !errors.Is(err, fs.ErrNotExist)
		switch {
		case !exists && fromLink && !strings.HasPrefix(next, "/run/"): // init populates /run
			return "", false, fmt.Errorf("%s in the container contains a dangling symbolic link", file)
		case exists && err != nil:
			return "", false, fmt.Errorf("open %s in the container: %w", file, err)
		case target == "":
			resolved = next
			continue
		case links == maxSymlinks:
			return "", false, fmt.Errorf("%s in the container has too many symbolic links", file)
		case path.IsAbs(target):
			resolved = "/"
		}
		links++
		rest = append(strings.Split(target, "/"), rest...)
	}
	return resolved, exists, nil
}

// hasSystemdProgram reports whether the container has a program of systemd, such as systemd-udevd.
func (v fileView) hasSystemdProgram(name string) bool {
	return slices.ContainsFunc([]string{"/usr/lib/systemd/", "/lib/systemd/"}, func(dir string) bool {
		_, exists, _ := v.resolve(dir + name)
		return exists
	})
}

// bootsSystemd reports whether the container's init is systemd.
func (v fileView) bootsSystemd() bool {
	init, _, _ := v.resolve("/sbin/init")
	return path.Base(init) == "systemd"
}

// resolveMountPoints sets the mounts' points to paths without symbolic links, and sorts parents first. LXC creates
// missing mount points while it still sees the host's files, so a link in the root file system or in another mount could
// lead it to the host.
func resolveMountPoints(rootfs string, mounts []stagedMount) error {
	parentsFirst := func(a, b stagedMount) int { return strings.Compare(a.point, b.point) }
	// A link can lead into a mount that came later, which may have links of its own.
	for range maxSymlinks {
		slices.SortStableFunc(mounts, parentsFirst)
		view := newFileView(rootfs)
		var postponed []int
		resolve := func(i int) error {
			point, _, err := view.resolve(mounts[i].point)
			if point == "/" {
				return fmt.Errorf("mount %q at %q: expected a path below the root directory", mounts[i].Source, mounts[i].Target)
			}
			if err == nil {
				mounts[i].point, view[point] = point, mounts[i].path
			}
			return err
		}
		for i := range mounts {
			if resolve(i) != nil {
				postponed = append(postponed, i)
			}
		}
		for _, i := range postponed {
			if err := resolve(i); err != nil {
				return err
			}
		}
		if len(postponed) == 0 && slices.IsSortedFunc(mounts, parentsFirst) {
			return nil
		}
	}
	return errors.New("the paths of the container's disks have too many symbolic links")
}

// checkMountPoints refuses the devices that LXC could not bind, because its own errors name only paths of the host. The mounts have
// been through resolveMountPoints.
func checkMountPoints(rootfs string, mounts []stagedMount) error {
	kinds := map[bool]string{true: "directory", false: "file"}
	for n, m := range mounts {
		top, _, _ := strings.Cut(m.point[1:], "/")
		if m.Device == "" || slices.Contains([]string{"dev", "proc", "sys"}, top) { // LXC mounts those later
			continue
		}
		parent := stagedMount{path: rootfs}
		for _, earlier := range mounts[:n] {
			if strings.HasPrefix(m.point, earlier.point+"/") {
				parent = earlier
			}
		}
		info, err := lstatWithin(parent.path, m.point[len(parent.point)+1:])
		switch {
		case err == nil && info.IsDir() != m.isDir:
			return api.Errorf(api.BadRequest, "Device %q is a %s, but %q is a %s in the container",
				m.Device, kinds[m.isDir], m.Target, kinds[info.IsDir()]).WithHint("mount it at the path of a %s, or at a new path", kinds[m.isDir])
		case errors.Is(err, fs.ErrNotExist) && parent.ReadOnly:
			return api.Errorf(api.BadRequest, "Device %q needs the mount point %q, which the read-only disk %q lacks",
				m.Device, m.Target, parent.Device).WithHint("create that %s in the source of the read-only disk", kinds[m.isDir])
		}
	}
	return nil
}

// lstatWithin describes a file without following a symbolic link out of dir.
func lstatWithin(dir, name string) (fs.FileInfo, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.Lstat(name)
}
