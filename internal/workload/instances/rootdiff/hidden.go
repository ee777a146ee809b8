package rootdiff

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"incusd/internal/collect"
	"incusd/internal/host/archive"
	"incusd/internal/wait"
)

// A Hidden is a program file of the next image that a disk would hide.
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
	former, formerInfo := openRegular(rootDir, name)
	if former == nil {
		return true
	}
	defer former.Close()
	size := nextInfo.Size()
	return formerInfo.Size() != size || !bytes.Equal(checksum(ctx, former, size), checksum(ctx, next, size))
}

// openRegular opens a file of a root volume; nil unless it is a regular file within the root file system.
func openRegular(rootDir, name string) (*os.File, os.FileInfo) {
	root, err := os.OpenRoot(filepath.Join(rootDir, "rootfs"))
	if err != nil {
		return nil, nil
	}
	defer root.Close()
	info, err := root.Lstat("." + name)
	if err != nil || !info.Mode().IsRegular() {
		return nil, nil
	}
	f, err := root.OpenFile("."+name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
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
