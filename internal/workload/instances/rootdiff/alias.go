package rootdiff

import (
	"archive/tar"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/host/archive"
)

// An Alias is a path that a symbolic link makes equal to the path of a disk. A program may know only that path.
type Alias struct {
	Path string
	// Disk is the name of the device.
	Disk string
}

// FindDiverted returns an alias that the former image provides, and that leads to the root disk in the next image; nil if there is
// none. It ignores the links that the container has created, because the next entry script probably creates them again.
func FindDiverted(ctx context.Context, rootDir, nextDir string, container Container) (found *Alias, err error) {
	if len(container.Disks) == 0 {
		return nil, nil
	}
	unpacked, err := unpackTime(rootDir)
	if err != nil {
		return nil, err
	}
	former, next := container.resolved(rootDir), container.resolved(nextDir)
	rootfs, nextRootfs := filepath.Join(rootDir, "rootfs"), filepath.Join(nextDir, "rootfs")
	isDiverted := func(link, alias string) bool {
		if _, err := os.Readlink(filepath.Join(nextRootfs, archive.Resolve(nextRootfs, link))); err == nil {
			return false // the link dangles until the start creates the mount point
		}
		target := archive.Resolve(nextRootfs, alias)
		return next.diskAt(target) < 0 && enclosing(target, next.Ignored) == ""
	}
	for _, disk := range former.Disks { // the path of the device itself may have a link
		if slices.Contains(container.Volumes, disk.Path) && isDiverted(disk.Path, disk.Path) {
			return &Alias{Path: disk.Path, Disk: disk.Name}, nil
		}
	}
	err = walk(ctx, rootDir, func(name string, head *tar.Header) {
		if head.Typeflag != tar.TypeSymlink || head.ModTime.After(unpacked) || former.diskAt(name) >= 0 {
			return
		}
		target := archive.Resolve(rootfs, name)
		for _, disk := range former.Disks {
			alias := name + strings.TrimPrefix(disk.Path, target)
			if IsWithin(disk.Path, target) && isDiverted(name, alias) {
				found = &Alias{Path: alias, Disk: disk.Name}
			}
		}
	})
	return found, err
}
