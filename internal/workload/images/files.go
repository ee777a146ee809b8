package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
	"incusd/internal/state"
)

// Each image is a directory named by its fingerprint. It contains the file "image", or the files "metadata" and
// "rootfs". Such a directory is always complete, because it is filled under a temporary name, synced and renamed.
const (
	unifiedName  = "image"
	metadataName = "metadata"
	rootfsName   = "rootfs"
	// incoming is the staging directory for new images. Its contents at startup are from interrupted uploads.
	incoming = "incoming"
	// removedSuffix ends the name of an image's directory during its removal.
	removedSuffix = ".removed"
)

// files are the open files of an image.
type files struct {
	// metadata is the only file of a unified image.
	metadata *os.File
	// rootfs is nil for a unified image.
	rootfs *os.File
}

// openFiles opens the files in the directory of an image. It fails with fs.ErrNotExist if there are none.
func openFiles(dir string) (*files, error) {
	one, err := os.Open(filepath.Join(dir, unifiedName))
	if err == nil {
		return &files{metadata: one}, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f := new(files)
	if f.metadata, err = os.Open(filepath.Join(dir, metadataName)); err != nil {
		return nil, err
	}
	if f.rootfs, err = os.Open(filepath.Join(dir, rootfsName)); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *files) split() bool { return f.rootfs != nil }

func (f *files) all() []*os.File {
	if f.split() {
		return []*os.File{f.metadata, f.rootfs}
	}
	return []*os.File{f.metadata}
}

func (f *files) close() {
	for _, one := range f.all() {
		one.Close()
	}
}

// size returns the size of all files together; 0 for what cannot be read.
func (f *files) size() int64 {
	var n int64
	for _, one := range f.all() {
		if info, err := one.Stat(); err == nil {
			n += info.Size()
		}
	}
	return n
}

// verify checks the files against a fingerprint, and rewinds them.
func (f *files) verify(ctx context.Context, fingerprint string) error {
	sum := sha256.New()
	for _, one := range f.all() {
		if _, err := io.Copy(sum, wait.Reader(ctx, one)); err != nil {
			return err
		}
		if _, err := one.Seek(0, io.SeekStart); err != nil {
			return err
		}
	}
	if got := hex.EncodeToString(sum.Sum(nil)); got != fingerprint {
		return &damagedError{fingerprint, got}
	}
	return nil
}

// A damagedError reports that the files on disk are corrupt.
type damagedError struct{ want, got string }

func (e *damagedError) Error() string {
	return fmt.Sprintf("Image fingerprint doesn't match. Got %s expected %s", e.got, e.want)
}

// An Upload is a received image that is not committed yet.
type Upload struct {
	dir string
	// Fingerprint is the SHA-256 of the files.
	Fingerprint string
	Size        int64
	// Filename is the name that the sender has given the file, or the root file system. It may be empty.
	Filename string
}

// newUpload creates an empty directory for an image that arrives.
func (s *Service) newUpload() (*Upload, error) {
	s.sweepOnce()
	parent := filepath.Join(s.cfg.Dir, incoming)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "")
	if err != nil {
		return nil, err
	}
	return &Upload{dir: dir}, nil
}

// Discard removes the received files, unless they were committed.
func (u *Upload) Discard() {
	_ = os.RemoveAll(u.dir) // the next start of the daemon removes what is left
}

// sweepOnce runs sweepIncoming before the first upload, which may arrive before Run has begun.
func (s *Service) sweepOnce() {
	s.swept.Do(func() {
		if err := s.sweepIncoming(); err != nil {
			s.cfg.Log.Warn("cannot remove interrupted uploads", "err", err)
		}
	})
}

// sweepIncoming removes uploads, and completes removals, that a daemon exit has interrupted.
func (s *Service) sweepIncoming() error {
	err := os.RemoveAll(filepath.Join(s.cfg.Dir, incoming))
	entries, _ := os.ReadDir(s.cfg.Dir) // the reconciler reports an unreadable directory
	for _, e := range entries {
		if fingerprint, ok := strings.CutSuffix(e.Name(), removedSuffix); ok && state.IsFingerprint(fingerprint) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.cfg.Dir, e.Name())))
		}
	}
	return err
}

func (s *Service) imageDir(fingerprint string) string { return filepath.Join(s.cfg.Dir, fingerprint) }

// keep moves an upload into place. The caller must hold the image's lock.
func (s *Service) keep(u *Upload) error {
	at := s.imageDir(u.Fingerprint)
	if _, err := os.Lstat(at); err == nil {
		u.Discard() // the same image, for another project
		return nil
	}
	if err := durable.Sync(u.dir); err != nil {
		return err
	}
	s.updateLedger(s.cfg.Store.Local(), []string{u.Fingerprint}, nil) // so that the files are removed if the commit fails
	return durable.Rename(u.dir, at)
}

// linkInto hard-links a file into a directory.
func linkInto(file, dir string) error { return os.Link(file, filepath.Join(dir, filepath.Base(file))) }

// present lists the fingerprints of the images on this member's disk, in order.
func (s *Service) present() ([]string, error) {
	entries, err := os.ReadDir(s.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	images := collect.Filter(entries, func(e os.DirEntry) bool { return state.IsFingerprint(e.Name()) })
	out := collect.Map(images, os.DirEntry.Name)
	slices.Sort(out)
	return out, err
}

// remove deletes the files of an image. The directory is renamed first, so that the removal is atomic. It needs no free
// space.
func (s *Service) remove(fingerprint string) error {
	removed := s.imageDir(fingerprint) + removedSuffix
	if err := os.RemoveAll(removed); err != nil {
		return err
	}
	if err := os.Rename(s.imageDir(fingerprint), removed); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(removed)
}

// free returns the free space and the reserve of a directory's disk, in bytes.
func free(dir string) (room, reserve int64, err error) {
	disk, err := durable.SpaceOf(dir)
	return disk.Free, disk.Headroom(), err
}

func full(err error) error {
	if !archive.IsFull(err) {
		return err
	}
	return api.Errorf(api.DiskFull, "No space left for the image on this server").
		WithHint("free space on the disk of the state directory; incus image list shows the image sizes")
}
