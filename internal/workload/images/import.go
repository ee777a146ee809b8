package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/compression"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/images/oci"
)

// An Import is a client's upload that has arrived. It holds a place among the transfers of its project until Run returns or
// Discard is called.
type Import struct {
	// Upload has the received files. Run replaces an image archive by its conversion.
	Upload *Upload

	service *Service
	payer   allowance.Payer
	limit   int64
	release func()
}

// ReceiveImport is Receive for a client of a project. It first waits for the project's other transfers.
func (s *Service) ReceiveImport(ctx context.Context, project, contentType string, body io.Reader) (*Import, error) {
	release, err := s.admit(ctx, project, nil)
	if err != nil {
		return nil, err
	}
	view := s.cfg.Store.Local()
	limit := view.ImageQuotaLeft(view.Owner(project, state.ProjectFeatureImages))
	u, err := s.Receive(ctx, contentType, body, limit)
	if err != nil {
		release()
		return nil, err
	}
	return &Import{Upload: u, service: s, payer: s.memoryOf(project), limit: limit, release: release}, nil
}

// Discard removes the files, unless they were committed.
func (im *Import) Discard() {
	im.Upload.Discard()
	im.release()
}

// Run is Add, and also accepts an archive of docker save or an OCI archive. w.Fingerprint is that of the received files.
func (im *Import) Run(ctx context.Context, w Wanted, by *api.EventRequestor, progress func(string)) error {
	defer im.Discard()
	s := im.service
	if err := s.commit(ctx, im.payer, im.Upload, w, by); !errors.As(err, new(archiveError)) {
		return err
	}
	converted, err := im.convert(ctx, progress)
	if err != nil {
		return full(err)
	}
	im.Upload.Discard()
	im.Upload = converted
	w.Fingerprint, w.Filename = "", ""
	return s.commit(ctx, im.payer, converted, w, by)
}

// An archiveError says that a file is an oci.Archive, which has to be converted.
type archiveError struct{ error }

func (e archiveError) Unwrap() error { return e.error }

// convert turns the received archive into a split image.
func (im *Import) convert(ctx context.Context, progress func(string)) (*Upload, error) {
	s := im.service
	file, size, err := im.openTar(ctx, progress)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	saved, err := oci.OpenArchive(ctx, file, size)
	if err != nil {
		return nil, err
	}
	image, err := saved.Image(s.clusterArchitectures())
	if err != nil {
		return nil, err
	}
	root, err := oci.NewRootFS(filepath.Join(im.Upload.dir, "layers"), expanded(im.limit), keepReserve(im.Upload.dir), im.payer)
	if err != nil {
		return nil, err
	}
	for n, l := range image.Layers {
		watch := newMeter(l.Size, fmt.Sprintf("Unpacking layer %d of %d: ", n+1, len(image.Layers)), progress)
		if err := root.Apply(ctx, l, watch.reader(saved.Layer(l))); err != nil {
			return nil, err
		}
	}
	return s.packConverted(ctx, image, root, im.limit, progress)
}

// openTar returns the received file without its compression, and its size. The manifest may follow the layers, and they may be in
// any order, so an archive cannot be read as a stream.
func (im *Import) openTar(ctx context.Context, progress func(string)) (*os.File, int64, error) {
	received, err := os.Open(filepath.Join(im.Upload.dir, unifiedName))
	if err != nil {
		return nil, 0, err
	}
	head := make([]byte, compression.HeadLength)
	if _, err := received.ReadAt(head, 0); err == nil && extensionOf(head) == ".tar" {
		return received, im.Upload.Size, nil
	}
	defer received.Close()
	stream, err := unpacked(ctx, im.payer, newMeter(im.Upload.Size, "Decompressing the archive: ", progress).reader(received))
	if err != nil {
		return nil, 0, err
	}
	defer stream.Close()
	file, err := os.CreateTemp(im.Upload.dir, "archive")
	if err != nil {
		return nil, 0, err
	}
	limit := expanded(im.limit)
	size, err := copyLimited(im.Upload.dir, file, wait.Reader(ctx, stream), limit)
	switch {
	case err == nil:
		return file, size, nil
	case size > limit:
		err = oci.ExpansionError(limit)
	default:
		err = damaged(full(err))
	}
	file.Close()
	return nil, 0, err
}

// clusterArchitectures returns the architectures that any member can run, beginning with those of this member.
func (s *Service) clusterArchitectures() []string {
	all := slices.Clone(s.cfg.Architectures)
	for _, m := range s.cfg.Store.Local().Hosts() {
		for _, name := range api.RunnableArchitectures(m.Architecture) {
			if name != "" && !slices.Contains(all, name) {
				all = append(all, name)
			}
		}
	}
	return all
}
