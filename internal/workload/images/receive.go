package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"mime"
	"mime/multipart"
	"os"
	"path/filepath"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
)

// Receive writes an image that arrives to the disk. contentType says whether it has one file, or two in a form. Receive
// fails with api.ProjectLimit if the image has more than limit bytes. The caller must keep the upload by Add, or discard
// it.
func (s *Service) Receive(ctx context.Context, contentType string, body io.Reader, limit int64) (*Upload, error) {
	u, err := s.newUpload()
	if err != nil {
		return nil, full(err)
	}
	w := &writer{upload: u, sum: sha256.New(), limit: limit}
	body = wait.Reader(ctx, body)
	kind, params, err := mime.ParseMediaType(contentType)
	if err == nil && kind == "multipart/form-data" {
		err = w.form(multipart.NewReader(body, params["boundary"]))
	} else {
		err = w.file(unifiedName, body)
	}
	if err != nil {
		u.Discard()
		return nil, full(err)
	}
	u.Fingerprint = hex.EncodeToString(w.sum.Sum(nil))
	return u, nil
}

// A writer writes the files of an upload, and calculates their fingerprint.
type writer struct {
	upload *Upload
	sum    hash.Hash
	limit  int64
}

// form writes the two files of a split image.
func (w *writer) form(parts *multipart.Reader) error {
	for _, want := range []string{metadataName, rootfsName} {
		part, err := parts.NextPart()
		switch {
		case errors.Is(err, io.EOF):
			return notSplit()
		case err != nil:
			return interrupted(err)
		case part.FormName() == "rootfs.img":
			return api.Errorf(api.BadRequest, "The image is a virtual machine image").WithHint("this server runs containers only")
		case part.FormName() != want:
			return notSplit()
		}
		w.upload.Filename = part.FileName()
		if err := w.file(want, part); err != nil {
			return err
		}
	}
	if _, err := parts.NextPart(); !errors.Is(err, io.EOF) {
		return notSplit()
	}
	return nil
}

func notSplit() error {
	return api.Errorf(api.BadRequest, "Invalid multipart image").WithHint("the form has two files: metadata, and then rootfs")
}

// An interruptedError reports that the sender has disconnected.
type interruptedError struct{ error }

func (c interruptedError) Unwrap() error { return c.error }

func interrupted(err error) error {
	return interruptedError{api.Errorf(api.BadRequest, "The image transfer was interrupted: %v", err)}
}

func (w *writer) file(name string, body io.Reader) (err error) {
	f, err := os.OpenFile(filepath.Join(w.upload.dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	n, err := copyLimited(w.upload.dir, io.MultiWriter(f, w.sum), body, w.limit-w.upload.Size)
	w.upload.Size += n
	switch {
	case err == nil:
		return f.Sync()
	case archive.IsFull(err), errors.Is(err, api.ProjectLimit):
		return err
	}
	return interrupted(err)
}

func tooLarge(limit int64) error {
	return api.Errorf(api.ProjectLimit, "The image exceeds the project's remaining disk quota of %d bytes", limit)
}
