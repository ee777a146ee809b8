package rootdiff

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"os"
	"path"
	"path/filepath"
	"syscall"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
)

// A Hidden is a file of the next image that a disk would hide.
type Hidden struct {
	File, MountPoint string
}

// FindHidden returns the first program file beneath a mount point that the next root volume adds or changes; nil if there is none.
// It skips the paths in ignored. It compares contents, because a build may change the time of every file, or of none.
func FindHidden(ctx context.Context, rootDir, nextDir string, mountPoints, ignored []string) (found *Hidden, err error) {
	if len(mountPoints) == 0 {
		return nil, nil
	}
	resolve := func(name string) string { return archive.Resolve(filepath.Join(nextDir, "rootfs"), name) }
	mountPoints, ignored = collect.Map(mountPoints, resolve), collect.Map(ignored, resolve)
	err = walk(ctx, nextDir, func(name string, head *tar.Header) {
		point := enclosing(name, mountPoints)
		if found != nil || point == "" || head.Typeflag == tar.TypeSymlink || enclosing(name, ignored) != "" {
			return
		}
		if isChangedProgram(ctx, rootDir, nextDir, name) {
			found = &Hidden{File: name, MountPoint: point}
		}
	})
	if err != nil {
		return nil, err
	}
	return found, ctx.Err()
}

// FindOutdated returns the first file that the next image changes, while a volume has an unmodified copy of the former image's
// version, such as a page of a static site; nil if there is none. It skips the places for state, where an image has only
// initial content.
func FindOutdated(ctx context.Context, rootDir, nextDir string, c Container) (found *Hidden, err error) {
	c = c.resolved(nextDir)
	for n, disk := range c.Disks {
		if disk.VolumeID == "" {
			continue
		}
		names, err := changedImageFiles(ctx, rootDir, nextDir, disk.Path, func(name string) bool {
			f := file{name: name}
			isState := enclosing(name, c.Volumes) != "" || stateDir(name) != "" || f.isDatabase() || f.isScratch()
			return !isState && enclosing(name, c.Ignored) == "" && c.diskAt(name) == n
		})
		if err != nil {
			return nil, err
		}
		err = disk.Read(ctx, func(root *os.Root, top string) {
			for _, name := range names {
				if disk.AwaitsCopy || hasCopy(ctx, rootDir, name, root, top+name[len(disk.Path):]) {
					found = &Hidden{File: name, MountPoint: disk.Path}
					return
				}
			}
		})
		if found != nil || err != nil {
			return found, err
		}
	}
	return nil, ctx.Err()
}

// changedImageFiles returns the files in dir that a root volume still has from its image, and that differ in the next one.
func changedImageFiles(ctx context.Context, rootDir, nextDir, dir string, include func(name string) bool) (names []string, err error) {
	unpacked, err := unpackTime(rootDir)
	if err != nil {
		return nil, err
	}
	next, err := os.OpenRoot(filepath.Join(nextDir, "rootfs"))
	if err != nil {
		return nil, err
	}
	defer next.Close()
	err = archive.Walk(ctx, next.Name(), dir, func(head *tar.Header) error {
		name := path.Join(dir, head.Name)
		if head.Typeflag != tar.TypeReg || len(names) == maxChanges || !include(name) {
			return nil
		}
		former, info := openRegular(rootDir, name)
		if former == nil {
			return nil
		}
		former.Close()
		if info.ModTime().Before(unpacked) && !hasCopy(ctx, rootDir, name, next, "."+name) {
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// isChangedProgram reports whether a file of the next root volume is code that the present one lacks.
func isChangedProgram(ctx context.Context, rootDir, nextDir, name string) bool {
	next, nextInfo := openRegular(nextDir, name)
	if next == nil {
		return false
	}
	defer next.Close()
	isCode := sourcePath.MatchString(name) || filepath.Ext(name) == ".sh" || hasExecutableHeader(next)
	if !isCode || IsWithin(name, "/etc") || settingsScriptPath.MatchString(name) {
		return false
	}
	return !hasContent(ctx, rootDir, name, next, nextInfo.Size())
}

// hasCopy reports whether the entry copyName of root has the content of a file of a root volume.
func hasCopy(ctx context.Context, rootDir, name string, root *os.Root, copyName string) bool {
	other, info := openRegularIn(root, copyName)
	if other == nil {
		return false
	}
	defer other.Close()
	return hasContent(ctx, rootDir, name, other, info.Size())
}

// hasContent reports whether a file of a root volume equals another file, which has the given size.
func hasContent(ctx context.Context, rootDir, name string, other *os.File, size int64) bool {
	f, info := openRegular(rootDir, name)
	if f == nil {
		return false
	}
	defer f.Close()
	return info.Size() == size && bytes.Equal(checksum(ctx, f, size), checksum(ctx, other, size))
}

// openRegular opens a file of a root volume; nil unless it is a regular file within the root file system.
func openRegular(rootDir, name string) (*os.File, os.FileInfo) {
	root, err := os.OpenRoot(filepath.Join(rootDir, "rootfs"))
	if err != nil {
		return nil, nil
	}
	defer root.Close()
	return openRegularIn(root, "."+name)
}

func openRegularIn(root *os.Root, name string) (*os.File, os.FileInfo) {
	info, err := root.Lstat(name)
	if err != nil || !info.Mode().IsRegular() {
		return nil, nil
	}
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil
	}
	return f, info
}

func hasExecutableHeader(f *os.File) bool {
	head := make([]byte, 4)
	_, _ = f.ReadAt(head, 0) // the file may be shorter
	return bytes.HasPrefix(head, []byte("#!")) || string(head) == "\x7fELF"
}

// checksum hashes a file as far as it is readable. It reads by offset, so it cannot block if a container has swapped in a FIFO.
func checksum(ctx context.Context, f *os.File, size int64) []byte {
	sum := sha256.New()
	_, _ = io.Copy(sum, wait.Reader(ctx, io.NewSectionReader(f, 0, size)))
	return sum.Sum(nil)
}
