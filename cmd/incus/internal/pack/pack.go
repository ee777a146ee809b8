// Package pack archives a directory as a tarball for an image import.
//
// It preserves owners, modes, links, devices and extended attributes. The output is deterministic, so an unchanged
// directory keeps its image fingerprint. The directory must not be modified meanwhile; a file that changes causes an
// error.
package pack

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A Tar writes a tar archive.
type Tar struct {
	ctx context.Context
	out *tar.Writer
	// linked holds the first name of each hard-linked file, by device and inode.
	linked map[[2]uint64]string
}

// New returns a Tar that writes to out until ctx is done. The caller must call Close.
func New(ctx context.Context, out io.Writer) *Tar {
	return &Tar{ctx: ctx, out: tar.NewWriter(out), linked: map[[2]uint64]string{}}
}

// Close writes the archive's trailer. It does not close the underlying writer.
func (t *Tar) Close() error { return t.out.Close() }

// Add archives the path at, recursively, under name. An empty name puts a directory's entries at the top level.
func (t *Tar) Add(at, name string) error {
	at = filepath.Clean(at)
	return filepath.WalkDir(at, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = t.ctx.Err()
		}
		if err != nil {
			return err
		}
		in := filepath.Join(name, strings.TrimPrefix(path, at))
		in = strings.TrimPrefix(in, "/")
		if in == "" || in == "." {
			return nil // the top-level directory has no entry
		}
		if err := t.entry(path, in); err != nil {
			return fmt.Errorf("pack %s: %w", path, err)
		}
		return nil
	})
}

func (t *Tar) entry(path, name string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode()&fs.ModeSocket != 0 {
		return nil // it belongs to a running process
	}
	target := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if target, err = os.Readlink(path); err != nil {
			return err
		}
	}
	head, err := tar.FileInfoHeader(info, target)
	if err != nil {
		return err
	}
	head.Name, head.Format, head.Uname, head.Gname = name, tar.FormatPAX, "", ""
	head.AccessTime, head.ChangeTime = time.Time{}, time.Time{} // reading the directory changes them
	if info.IsDir() {
		head.Name += "/"
	}
	var stat unix.Stat_t
	if err := unix.Lstat(path, &stat); err != nil {
		return err
	}
	if stat.Nlink > 1 && !info.IsDir() {
		id := [2]uint64{stat.Dev, stat.Ino}
		if first, ok := t.linked[id]; ok {
			return t.out.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: first, Uid: head.Uid, Gid: head.Gid,
				Mode: head.Mode, ModTime: head.ModTime, Format: tar.FormatPAX})
		}
		t.linked[id] = name
	}
	if head.PAXRecords, err = attributes(path); err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return t.out.WriteHeader(head)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := t.out.WriteHeader(head); err != nil {
		return err
	}
	n, err := io.Copy(t.out, io.LimitReader(f, head.Size))
	if err == nil && n < head.Size {
		err = errors.New("the file was truncated while it was being read")
	}
	return err
}

// attributes returns the extended attributes of a file as PAX records.
func attributes(path string) (map[string]string, error) {
	size, err := unix.Llistxattr(path, nil)
	if size == 0 || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	names := make([]byte, size)
	if size, err = unix.Llistxattr(path, names); err != nil {
		return nil, err
	}
	out := map[string]string{}
	for name := range strings.SplitSeq(strings.TrimRight(string(names[:size]), "\x00"), "\x00") {
		value := make([]byte, 64<<10) // the kernel's limit
		n, err := unix.Lgetxattr(path, name, value)
		if err != nil {
			return nil, fmt.Errorf("attribute %s: %w", name, err)
		}
		out["SCHILY.xattr."+name] = string(value[:n])
	}
	return out, nil
}
