package images

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"mime/multipart"
	"net/http"
	"os"

	"incusd/api"
	"incusd/internal/base/compression"
	"incusd/internal/base/wait"
	"incusd/internal/peer"
)

// An Export holds the open files of an image for download. The receiver verifies them against the fingerprint.
type Export struct {
	Parts []Part
	done  func()
}

// Close must be called after the files are read.
func (e *Export) Close() { e.done() }

// A Part is one file of an image.
type Part struct {
	// Name is that of the part of a form: metadata or rootfs. Filename is what a client calls the file.
	Name, Filename string
	File           *os.File
}

// Open returns the files of an image that this member has. It fails with fs.ErrNotExist if it has none.
func (s *Service) Open(fingerprint string) (*Export, error) {
	unlock := s.locks.RLock(fingerprint)
	f, err := openFiles(s.imageDir(fingerprint))
	if err != nil {
		unlock()
		return nil, err
	}
	e := &Export{done: func() { f.close(); unlock() }}
	for i, file := range f.all() {
		head := make([]byte, compression.HeadLength)
		n, err := file.ReadAt(head, 0)
		if err != nil && !errors.Is(err, io.EOF) {
			e.Close()
			return nil, err
		}
		name := fingerprint + extensionOf(head[:n])
		part := Part{Name: rootfsName, Filename: name, File: file}
		if f.split() && i == 0 {
			part.Name, part.Filename = metadataName, "meta-"+name
		}
		e.Parts = append(e.Parts, part)
	}
	return e, nil
}

// Send writes the files as the protocol's response: a single one directly, with support for range requests, and two as
// a multipart form. It ends with the request's context.
func (e *Export) Send(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("X-Incus-Type", "incus")
	if len(e.Parts) == 1 {
		one := e.Parts[0]
		info, err := one.File.Stat()
		if err != nil {
			return err
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition", "inline;filename="+one.Filename)
		http.ServeContent(w, r, "", info.ModTime(), seekable{wait.Reader(r.Context(), one.File), one.File})
		return r.Context().Err()
	}
	form := multipart.NewWriter(w)
	w.Header().Set("Content-Type", form.FormDataContentType())
	for _, part := range e.Parts {
		out, err := form.CreateFormFile(part.Name, part.Filename)
		if err != nil {
			return err
		}
		if _, err := io.Copy(out, wait.Reader(r.Context(), part.File)); err != nil {
			return err
		}
	}
	return form.Close()
}

// seekable is a file whose reader ends with a context.
type seekable struct {
	io.Reader
	io.Seeker
}

// Has reports whether this member has the files of an image.
func (s *Service) Has(fingerprint string) bool {
	_, err := os.Stat(s.imageDir(fingerprint))
	return err == nil
}

// PathFiles is the path at which a member gives other members the files of an image; the fingerprint comes after it.
const PathFiles = "/internal/images/"

// fetch copies the files of an image from another member, or else from its source or a backup. It keeps undamaged files that have
// arrived meanwhile.
func (s *Service) fetch(ctx context.Context, fingerprint string, damaged bool, progress func(string)) error {
	defer s.locks.Lock(fingerprint)()
	if !damaged && s.Has(fingerprint) {
		return nil // somebody else has fetched them meanwhile
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	if !view.ImageExists(fingerprint) {
		return api.Errorf(api.NotFound, "Image not found").WithHint("it was deleted meanwhile")
	}
	why := api.Errorf(api.Unavailable, "Failed locating image %q: Image not available on any online member", fingerprint).
		WithHint("start one of the members listed by incus image info %.12s, or import the image again", fingerprint)
	take := func(u *Upload) error {
		defer u.Discard()
		if damaged {
			if err := s.remove(fingerprint); err != nil {
				return err
			}
		}
		defer s.changed.Notify() // Run tells the cluster
		return full(s.keep(u))
	}
	for _, m := range view.ImageHolders(fingerprint) {
		if m.ID == s.cfg.Store.ID() || m.Offline {
			continue
		}
		progress("Copying image from " + m.Name)
		u, err := s.copyFrom(ctx, s.cfg.Peer(m), m.Address, fingerprint)
		if err != nil {
			s.cfg.Log.Warn("cannot fetch image from member", "member", m.Name, "fingerprint", fingerprint, "err", err)
			if errors.Is(err, api.DiskFull) || ctx.Err() != nil {
				return err
			}
			why = api.Errorf(api.Unavailable, "Failed copying image %q from member %q: %v", fingerprint, m.Name, err)
			continue
		}
		return take(u)
	}
	if u, err := s.fromSource(ctx, view, fingerprint, progress); err == nil {
		return take(u)
	}
	switch u, err := s.fromBackup(ctx, fingerprint, progress); {
	case err == nil:
		return take(u)
	case !errors.Is(err, api.NotFound):
		s.cfg.Log.Warn("cannot restore image from a backup", "fingerprint", fingerprint, "err", err)
	}
	return why
}

// copyFrom gets the files of an image from one member, and compares them with the fingerprint.
func (s *Service) copyFrom(ctx context.Context, transport http.RoundTripper, address, fingerprint string) (*Upload, error) {
	answer, err := peer.Open(ctx, transport, peer.Call{Method: http.MethodGet, Address: address, Path: PathFiles + fingerprint, Agent: peer.Agent})
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	u, err := s.Receive(ctx, answer.Header.Get("Content-Type"), answer.Body, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	if u.Fingerprint != fingerprint {
		u.Discard()
		return nil, &damagedError{fingerprint, u.Fingerprint}
	}
	return u, nil
}

// IsMissing reports whether an error says that this member has no files of an image.
func IsMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) }
