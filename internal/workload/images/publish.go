package images

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"mime/multipart"
	"os"
	"path/filepath"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/collect"
	"incusd/internal/base/compression"
	"incusd/internal/config"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/raftstore"
	"incusd/internal/shared/yamltext"
	"incusd/internal/state"
)

// compressionKey says how new images are compressed.
const compressionKey = "images.compression_algorithm"

// A Publication holds the options for creating an image from an instance's directory.
type Publication struct {
	Wanted
	// Split puts the root file system into a file of its own.
	Split bool
	// ExpiresAt is zero if the image does not expire.
	ExpiresAt time.Time
	// Compression is a program that compresses, perhaps with options, such as "zstd -19". If it is empty, the configuration says
	// it.
	Compression string
}

// Publish creates an image from an instance's directory and the given metadata, and returns the fingerprint. It blocks
// until the image is committed. On failure, nothing remains of the image. With api.Conflict, the fingerprint is that of
// the identical existing image.
func (s *Service) Publish(ctx context.Context, folder string, m api.ImageMetadata, p Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return "", err
	}
	if p.Compression == "" {
		p.Compression = config.Get(setting(view, p.Project, compressionKey), compressionKey)
	}
	m.Properties = mergeProperties(m.Properties, p.Properties)
	p.Properties = nil
	m.ExpiryDate = 0
	if p.ExpiresAt.Unix() > 0 {
		m.ExpiryDate = p.ExpiresAt.Unix()
	}
	upload, err := s.pack(ctx, view, folder, m, p, progress)
	if err != nil {
		return "", err
	}
	err = s.Add(ctx, allowance.Unlimited, upload, p.Wanted, by) // publications run one at a time, and must not wait for one project
	if _, exists := s.cfg.Store.Local().Image(p.Project, upload.Fingerprint); exists && errors.Is(err, api.Conflict) {
		return upload.Fingerprint, api.Errorf(api.Conflict, "The image already exists: %s", upload.Fingerprint).
			WithHint("nothing has changed in the instance; incus image alias create NAME %.12s gives the image another name", upload.Fingerprint)
	}
	return upload.Fingerprint, err
}

// mergeProperties returns properties overridden by others. An empty value removes a property.
func mergeProperties(below, above map[string]string) map[string]string {
	return state.WithoutEmpty(collect.Merge(below, above))
}

var errNotTaken = errors.New("the image was not written completely")

// pack writes the image to the disk.
func (s *Service) pack(ctx context.Context, view *raftstore.View, folder string, m api.ImageMetadata, p Publication, progress func(string)) (*Upload, error) {
	text, err := yamltext.Marshal(m)
	if err != nil {
		return nil, err
	}
	algorithm, err := compression.Parse(p.Compression)
	if err == nil && view.IsRestricted(p.Project) {
		algorithm, err = algorithm.Within(UnpackMemory)
	}
	if err != nil {
		return nil, err
	}
	out, in := io.Pipe()
	form, kind := multipart.NewWriter(in), ""
	if p.Split {
		kind = form.FormDataContentType()
	}
	packed := make(chan error, 1)
	go func() {
		f := &packing{ctx, folder, text, algorithm, newMeter(estimateSize(ctx, folder), "Image pack: ", progress)}
		var err error
		if p.Split {
			err = f.split(form)
		} else {
			err = f.unified(in)
		}
		in.CloseWithError(err)
		packed <- err
	}()
	upload, err := s.Receive(ctx, kind, out, view.ImageQuotaLeft(p.Project))
	out.CloseWithError(errNotTaken)
	if why := <-packed; why != nil && !errors.Is(why, errNotTaken) {
		err = why // it says more than that the image was cut off
	}
	return upload, err
}

// A packing is the directory of an instance that becomes an image.
type packing struct {
	ctx       context.Context
	folder    string
	metadata  []byte
	algorithm compression.Algorithm
	watch     *meter
}

func (p *packing) unified(to io.Writer) error {
	return p.tar(to, func(t io.Writer) error { return p.withMetadata(t, application.File, templates, rootfs) })
}

// split writes both files as Receive wants them.
func (p *packing) split(form *multipart.Writer) error {
	for _, file := range []struct {
		name string
		fill func(io.Writer) error
	}{
		{metadataName, func(t io.Writer) error { return p.withMetadata(t, application.File, templates) }},
		{rootfsName, func(t io.Writer) error {
			return archive.Pack(p.ctx, filepath.Join(p.folder, rootfs), []string{"."}, t)
		}},
	} {
		part, err := form.CreateFormFile(file.name, file.name)
		if err == nil {
			err = p.tar(part, file.fill)
		}
		if err != nil {
			return err
		}
	}
	return form.Close()
}

// withMetadata writes the metadata, and then entries of the directory. So the metadata are found quickly.
func (p *packing) withMetadata(to io.Writer, entries ...string) error {
	t := tar.NewWriter(to)
	err := t.WriteHeader(&tar.Header{Name: metadataFile, Mode: 0o644, Size: int64(len(p.metadata)), Format: tar.FormatPAX})
	if err == nil {
		_, err = t.Write(p.metadata)
	}
	if err == nil {
		err = t.Flush()
	}
	if err == nil {
		err = archive.Pack(p.ctx, p.folder, entries, to)
	}
	return err
}

// tar writes a compressed tar that fill fills.
func (p *packing) tar(to io.Writer, fill func(io.Writer) error) error {
	compressed, err := p.algorithm.NewWriter(p.ctx, to)
	if err != nil {
		return err
	}
	err = fill(io.MultiWriter(compressed, p.watch))
	return errors.Join(err, compressed.Close())
}

// estimateSize estimates the size of a directory's tar, for progress messages.
func estimateSize(ctx context.Context, folder string) (n int64) {
	root, err := os.OpenRoot(folder) // which no link leads out of
	if err != nil {
		return 0
	}
	defer root.Close()
	_ = fs.WalkDir(root.FS(), ".", func(_ string, entry fs.DirEntry, err error) error {
		const header = 1 << 10
		if err == nil {
			if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
				n += info.Size()
			}
		}
		n += header
		return ctx.Err()
	})
	return n
}

func (m *meter) Write(p []byte) (int, error) {
	m.add(len(p))
	return len(p), nil
}
