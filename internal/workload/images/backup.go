package images

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/base/wait"
)

// Backups reads images from backup repositories; *backups.Service implements it.
type Backups interface {
	// ReadImage calls read with the result of WriteArchive. It fails with api.NotFound if no repository has the image.
	ReadImage(ctx context.Context, fingerprint string, read func(io.Reader) error) error
}

// UseBackups names the last resort for the files of an image. The two services depend on each other, so it is not in the Config.
// It must be called before Run and before the first request.
func (s *Service) UseBackups(b Backups) { s.backups = b }

// WriteArchive writes the verified files of an image as a tar file, for a backup. If this member lacks them, it gets them first.
func (s *Service) WriteArchive(ctx context.Context, fingerprint string, w io.Writer) error {
	f, unlock, err := s.use(ctx, fingerprint, func(string) {})
	if err != nil {
		return err
	}
	own, err := openFiles(filepath.Dir(f.metadata.Name())) // an upload can take hours, and must not hold the image's lock
	unlock()
	if err != nil {
		return err
	}
	defer own.close()
	archive := tar.NewWriter(w)
	for _, file := range own.all() {
		info, err := file.Stat()
		if err != nil {
			return err
		}
		if err := archive.WriteHeader(&tar.Header{Name: info.Name(), Mode: 0o600, Size: info.Size()}); err != nil {
			return err
		}
		if _, err := io.Copy(archive, wait.Reader(ctx, file)); err != nil {
			return err
		}
	}
	return archive.Close()
}

// fromBackup gets the files of an image from a backup repository, and compares them with the fingerprint. It fails with api.NotFound
// if there is no backup.
func (s *Service) fromBackup(ctx context.Context, fingerprint string, progress func(string)) (u *Upload, err error) {
	if s.backups == nil {
		return nil, api.NotFound
	}
	err = s.backups.ReadImage(ctx, fingerprint, func(r io.Reader) error {
		progress("Restoring image from a backup")
		if u, err = s.newUpload(); err != nil {
			return full(err)
		}
		if err := u.readArchive(r, fingerprint); err != nil {
			u.Discard()
			return full(err)
		}
		return nil
	})
	return u, err
}

// readArchive fills an empty upload with the result of WriteArchive.
func (u *Upload) readArchive(r io.Reader, fingerprint string) error {
	w := &writer{upload: u, sum: sha256.New(), limit: math.MaxInt64}
	archive := tar.NewReader(r)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if !slices.Contains([]string{unifiedName, metadataName, rootfsName}, header.Name) {
			return fmt.Errorf("the backup has the unexpected file %.80q", header.Name)
		}
		if err := w.file(header.Name, archive); err != nil {
			return err
		}
	}
	u.Fingerprint = hex.EncodeToString(w.sum.Sum(nil))
	if u.Fingerprint != fingerprint {
		return &damagedError{fingerprint, u.Fingerprint}
	}
	return nil
}
