package images

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/shared/textfmt"
)

// extract unpacks the files of an image into a directory: its rootfs, metadata.yaml, templates and config.json.
func (f *files) extract(ctx context.Context, into string, b *budget, progress func(string)) error {
	err := f.extractAll(ctx, into, b, progress)
	if archive.IsFull(err) {
		return api.Errorf(api.DiskFull, "Unable to unpack image, run out of disk space").
			WithHint("free space on the storage pool, or give the volume a larger size")
	}
	return err
}

func (f *files) extractAll(ctx context.Context, into string, b *budget, progress func(string)) error {
	if err := os.Mkdir(filepath.Join(into, rootfs), 0o755); err != nil {
		return err
	}
	if squashed, err := isSquashfs(f.metadata); err != nil {
		return err
	} else if squashed && !f.split() {
		progress("Unpacking image")
		return unsquashAll(ctx, f.metadata.Name(), into, b)
	}
	watch := newMeter(f.size(), "Unpacking image: ", progress)
	if err := untar(ctx, f.metadata, into, !f.split(), b, watch); err != nil {
		return err
	}
	if _, err := os.Lstat(filepath.Join(into, metadataFile)); err != nil {
		return api.Errorf(api.BadRequest, "Metadata tarball is missing metadata.yaml")
	}
	if !f.split() {
		return nil
	}
	squashed, err := isSquashfs(f.rootfs)
	if err != nil {
		return err
	}
	if squashed {
		progress("Unpacking image")
		return unsquash(ctx, f.rootfs.Name(), filepath.Join(into, rootfs), b)
	}
	return untarRoot(ctx, f.rootfs, filepath.Join(into, rootfs), b, watch)
}

// untar unpacks the first file of an image. Only a unified one has the root file system, too.
func untar(ctx context.Context, file io.Reader, into string, unified bool, b *budget, watch *meter) error {
	root, err := archive.OpenTree(filepath.Join(into, rootfs))
	if err != nil {
		return err
	}
	defer root.Close()
	root.Budget = b
	err = eachEntry(ctx, file, b, watch, func(name string, head *tar.Header, content io.Reader) error {
		below, isRoot := strings.CutPrefix(name+"/", rootfs+"/")
		switch {
		case isRoot && unified:
			return addToRoot(root, filepath.Clean(below), head, content, func(link string) (string, bool) {
				link, ok := strings.CutPrefix(link, rootfs+"/")
				return link, ok
			})
		case head.Typeflag != tar.TypeReg:
			return nil
		case name == metadataFile, name == application.File, filepath.Dir(name) == templates:
			if err := b.Spend(archive.EntryCost + min(head.Size, maxMetadata)); err != nil {
				return err
			}
			return addSmall(into, name, content)
		}
		return nil
	})
	return errors.Join(err, root.Finish())
}

// addSmall writes a file of the metadata. The directory of the templates is created here, so nothing in the image
// can have put a link in its place.
func addSmall(into, name string, content io.Reader) error {
	data, err := readSmall(content, name)
	if err != nil {
		return err
	}
	at := filepath.Join(into, name)
	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		return err
	}
	return os.WriteFile(at, data, 0o644)
}

// untarRoot unpacks a root file system whose top is that of the tar.
func untarRoot(ctx context.Context, file io.Reader, into string, b *budget, watch *meter) error {
	root, err := archive.OpenTree(into)
	if err != nil {
		return err
	}
	defer root.Close()
	root.Budget = b
	err = eachEntry(ctx, file, b, watch, func(name string, head *tar.Header, content io.Reader) error {
		return addToRoot(root, name, head, content, func(link string) (string, bool) { return link, true })
	})
	return errors.Join(err, root.Finish())
}

// addToRoot adds an entry to the root file system. within finds the target of a hard link in it.
func addToRoot(root *archive.Tree, name string, head *tar.Header, content io.Reader, within func(string) (string, bool)) error {
	if strings.HasPrefix(name, "dev/") {
		return nil // the server fills this directory when the container starts
	}
	link := ""
	if head.Typeflag == tar.TypeLink {
		target, ok := inside(head.Linkname)
		if ok {
			target, ok = within(target)
		}
		if !ok {
			return leaves(head.Name)
		}
		link = target
	}
	return root.Add(name, link, head, content)
}

func leaves(name string) error {
	return api.Errorf(api.BadRequest, "The image has an entry outside its root: %.200q", name).WithHint("do not use this image: it may be malicious")
}

// eachEntry calls add with each entry of a packed tar.
func eachEntry(ctx context.Context, file io.Reader, b *budget, watch *meter, add func(name string, head *tar.Header, content io.Reader) error) error {
	stream, err := unpacked(ctx, b.payer, watch.reader(file))
	if err != nil {
		return err
	}
	defer stream.Close()
	in := b.stream(stream)
	for t := tar.NewReader(in); ; {
		head, err := t.Next()
		switch {
		case errors.Is(err, io.EOF):
			_, err := io.Copy(io.Discard, in) // a program may fail at the end
			return err
		case err != nil:
			return damaged(err)
		case ctx.Err() != nil:
			return ctx.Err()
		}
		name, ok := inside(head.Name)
		if !ok {
			return leaves(head.Name)
		}
		if err := add(name, head, wait.Reader(ctx, t)); err != nil {
			return err
		}
	}
}

// A meter reports how much of the files has been read.
type meter struct {
	what      string // comes before the number
	all, read int64
	before    int64 // what was there already, and does not count for the speed
	begun     time.Time
	shown     int64
	progress  func(string)
}

func newMeter(all int64, what string, progress func(string)) *meter {
	return &meter{what: what, all: max(all, 1), begun: time.Now(), shown: -1, progress: progress}
}

func (m *meter) reader(r io.Reader) io.Reader { return metered{r, m} }

type metered struct {
	io.Reader
	*meter
}

func (r metered) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.add(n)
	return n, err
}

func (m *meter) add(n int) {
	m.read += int64(n)
	if percent := min(m.read*100/m.all, 100); percent != m.shown {
		m.shown = percent
		m.progress(fmt.Sprintf("%s%d%% (%s/s)", m.what, percent, speed(m.read-m.before, time.Since(m.begun))))
	}
}

// speed writes bytes per second.
func speed(n int64, took time.Duration) string {
	return textfmt.DecimalSize(float64(n) / max(took.Seconds(), 0.001))
}
