package oci

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"incusd/api"
)

const (
	// dockerManifest lists the images in an archive of docker save, and ociIndex those in an OCI archive. Since version 25, Docker
	// writes both.
	dockerManifest = "manifest.json"
	ociIndex       = "index.json"

	// MaxArchiveEntries limits the entries of an archive. Docker writes up to four for each layer.
	MaxArchiveEntries = 10_000
	// maxDocuments limits the indexes, manifests and configurations that are read from an archive.
	maxDocuments = 256
	maxLinks     = 8
	// inArchive stands for the name of an image that has none.
	inArchive = "in the archive"
)

// IsArchiveIndex reports whether a file at the top of a tar marks it as an Archive.
func IsArchiveIndex(name string) bool { return name == dockerManifest || name == ociIndex }

// An Archive is the uncompressed output of docker save, or a tar of an OCI image layout. Its entries are read in place, and never
// extracted. It is not safe for concurrent use.
type Archive struct {
	files map[string]*io.SectionReader
	// links has the targets of links. Docker stores a repeated layer as one.
	links     map[string]string
	documents int
}

// OpenArchive lists the entries of an archive with size bytes.
func OpenArchive(ctx context.Context, file io.ReaderAt, size int64) (*Archive, error) {
	a := &Archive{files: map[string]*io.SectionReader{}, links: map[string]string{}}
	whole := io.NewSectionReader(file, 0, size)
	entries := tar.NewReader(whole)
	for range MaxArchiveEntries + 1 {
		head, err := entries.Next()
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.Is(err, io.EOF):
			return a, nil
		case err != nil:
			return nil, damagedArchive("%v", err)
		case len(head.Name) > maxName || len(head.Linkname) > maxName:
			continue // no tool writes such names
		}
		switch name := entryName(head.Name); head.Typeflag {
		case tar.TypeReg:
			offset, _ := whole.Seek(0, io.SeekCurrent) // that cannot fail
			a.files[name] = io.NewSectionReader(file, offset, head.Size)
		case tar.TypeLink:
			a.links[name] = entryName(head.Linkname)
		case tar.TypeSymlink:
			a.links[name] = entryName(path.Join(path.Dir(name), head.Linkname))
		}
	}
	return nil, api.Errorf(api.TooLarge, "The image archive has more than %d entries", MaxArchiveEntries).WithHint("save only one image")
}

func entryName(name string) string { return path.Clean("/" + name)[1:] }

// open returns a file of the archive, or nil if there is none at that path.
func (a *Archive) open(name string) *io.SectionReader {
	name = entryName(name)
	for range maxLinks {
		if file, ok := a.files[name]; ok {
			return io.NewSectionReader(file.Outer())
		}
		target, ok := a.links[name]
		if !ok {
			break
		}
		name = target
	}
	return nil
}

// Layer returns the file of a layer of the archive's Image.
func (a *Archive) Layer(l Layer) io.Reader { return a.open(l.Location) }

// document returns a small file. If the file is named by a digest, the content has that digest.
func (a *Archive) document(name string) ([]byte, error) {
	a.documents++
	file := a.open(name)
	switch {
	case a.documents > maxDocuments:
		return nil, api.Errorf(api.TooLarge, "The image archive has too many manifests").WithHint("save only one image")
	case file == nil:
		return nil, damagedArchive("it lacks the file %.200q", name)
	case file.Size() > MaxManifest:
		return nil, api.Errorf(api.TooLarge, "The file %.200q of the image archive is larger than %d MiB", name, MaxManifest>>20).
			WithHint("use another image")
	}
	data := make([]byte, file.Size())
	if _, err := io.ReadFull(file, data); err != nil {
		return nil, damagedArchive("%v", err)
	}
	digest := "sha256:" + strings.TrimPrefix(strings.TrimSuffix(path.Base(name), ".json"), "sha256:")
	if digestPattern.MatchString(digest) && digestOf(data) != digest {
		return nil, damagedArchive("the file %.200q has the digest %s", name, digestOf(data))
	}
	return data, nil
}

func (a *Archive) decodeManifest(name string, into any) error {
	data, err := a.document(name)
	if err != nil {
		return err
	}
	return decode(inArchive, "manifest", data, into)
}

func damagedArchive(format string, args ...any) error {
	return api.Errorf(api.BadRequest, "Invalid image archive: %s", fmt.Sprintf(format, args...)).
		WithHint("create it again, for example with docker save IMAGE -o FILE")
}
