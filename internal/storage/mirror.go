package storage

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// mirrorFiles makes the directory target equal to source, and leaves the files alone that are equal already. Nothing else may
// modify either meanwhile.
func mirrorFiles(ctx context.Context, run runner, source, target string) error {
	if err := pruneDir(ctx, source, target); err != nil {
		return err
	}
	_, err := run(ctx, "cp", "--archive", "--update", source+"/.", target)
	return err
}

// pruneDir removes everything from the directory target that differs from source, except for the owner, mode and times of
// directories.
func pruneDir(ctx context.Context, source, target string) error {
	attributes, err := extendedAttributes(target)
	if err != nil {
		return err
	}
	for name := range attributes { // cp sets them again, but removes none
		if err := unix.Lremovexattr(target, name); err != nil && name != "security.selinux" {
			return err
		}
	}
	entries, err := os.ReadDir(target)
	for i := 0; i < len(entries) && err == nil; i++ {
		err = pruneEntry(ctx, filepath.Join(source, entries[i].Name()), filepath.Join(target, entries[i].Name()))
	}
	return err
}

func pruneEntry(ctx context.Context, source, target string) error {
	var want, have unix.Stat_t
	if err := errors.Join(ctx.Err(), unix.Lstat(target, &have)); err != nil {
		return err
	}
	if err := unix.Lstat(source, &want); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	kind := have.Mode & unix.S_IFMT
	if kind == unix.S_IFDIR && want.Mode&unix.S_IFMT == kind {
		return pruneDir(ctx, source, target)
	}
	// Files with several names are always copied again, which restores their links.
	if kind == unix.S_IFREG && have.Nlink == 1 && want.Nlink == 1 &&
		have.Mode == want.Mode && have.Uid == want.Uid && have.Gid == want.Gid && have.Size == want.Size && have.Mtim == want.Mtim {
		if same, err := sameFile(source, target); err != nil || same {
			return err
		}
	}
	return os.RemoveAll(target)
}

// sameFile compares the content and extended attributes of two regular files of equal size.
func sameFile(a, b string) (bool, error) {
	attributesA, errA := extendedAttributes(a)
	attributesB, errB := extendedAttributes(b)
	if err := errors.Join(errA, errB); err != nil || !maps.Equal(attributesA, attributesB) {
		return false, err
	}
	fileA, size, err := openImage(a)
	if err != nil {
		return false, err
	}
	defer fileA.Close()
	fileB, err := os.Open(b)
	if err != nil {
		return false, err
	}
	defer fileB.Close()
	bufferA, bufferB := make([]byte, min(size, chunkSize)), make([]byte, min(size, chunkSize))
	for at := int64(0); at < size; at += chunkSize {
		n := min(chunkSize, size-at)
		_, errA := fileA.ReadAt(bufferA[:n], at)
		_, errB := fileB.ReadAt(bufferB[:n], at)
		if err := errors.Join(errA, errB); err != nil || !bytes.Equal(bufferA[:n], bufferB[:n]) {
			return false, err
		}
	}
	return true, nil
}

func extendedAttributes(path string) (map[string]string, error) {
	const maxSize = 64 << 10 // XATTR_LIST_MAX and XATTR_SIZE_MAX
	if n, err := unix.Llistxattr(path, nil); err != nil || n == 0 {
		return nil, err
	}
	buffer := make([]byte, maxSize)
	n, err := unix.Llistxattr(path, buffer)
	if err != nil {
		return nil, err
	}
	attributes := map[string]string{}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(buffer[:n]), "\x00"), "\x00") {
		n, err := unix.Lgetxattr(path, name, buffer)
		if err != nil {
			return nil, err
		}
		attributes[name] = string(buffer[:n])
	}
	return attributes, nil
}

// mirrorBlocks durably writes the parts of the device source that differ to the device target.
func mirrorBlocks(ctx context.Context, source, target string) error {
	from, size, err := openImage(source)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(target, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer to.Close()
	current := make([]byte, chunkSize)
	err = readChunks(ctx, from, size, func(at int64, chunk []byte) error {
		if _, err := io.ReadFull(io.NewSectionReader(to, at, chunkSize), current[:len(chunk)]); err != nil || bytes.Equal(chunk, current[:len(chunk)]) {
			return err
		}
		_, err := to.WriteAt(chunk, at)
		return err
	})
	return errors.Join(err, to.Sync())
}
