package registry

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/zstd"
)

// Config has the entry point, the user and the other settings of an image. Healthcheck is one of them.
type (
	Config      = v1.Config
	Healthcheck = v1.HealthConfig
)

// An Image is an image for one platform.
type Image struct {
	// Architecture has Go's name. The default is that of this host.
	Architecture string
	Config       Config
	Layers       []Layer
}

// With returns the image with one more layer.
func (i Image) With(l Layer) Image {
	i.Layers = append(i.Layers[:len(i.Layers):len(i.Layers)], l)
	return i
}

// A Layer is a compressed tar archive.
type Layer struct {
	Blob      []byte
	MediaType types.MediaType
	// DiffID is the digest of the archive without its compression.
	DiffID v1.Hash
}

// Digest returns the digest of the blob.
func (l Layer) Digest() string { return hashOf(l.Blob).String() }

// A File is an entry of a layer. By default, it is a regular file of root with the mode 0755.
type File struct {
	Name, Body string
	Type       byte
	Link       string // the target of a link
	Mode       int64
	UID, GID   int
	Attributes map[string]string
}

// Dir returns the entry of a directory.
func Dir(name string) File { return File{Name: name, Type: tar.TypeDir} }

// Symlink returns the entry of a symbolic link.
func Symlink(name, target string) File { return File{Name: name, Type: tar.TypeSymlink, Link: target} }

// HardLink returns the entry of another name for an earlier file.
func HardLink(name, target string) File { return File{Name: name, Type: tar.TypeLink, Link: target} }

// FileTime is the modification time of all entries.
var FileTime = time.Unix(1_700_000_000, 0)

// Tar returns an archive of the files.
func Tar(t testing.TB, files ...File) []byte {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range files {
		head := &tar.Header{
			Name: f.Name, Typeflag: cmp.Or(f.Type, tar.TypeReg), Linkname: f.Link, Size: int64(len(f.Body)), Mode: cmp.Or(f.Mode, 0o755),
			Uid: f.UID, Gid: f.GID, ModTime: FileTime, PAXRecords: map[string]string{},
		}
		for name, value := range f.Attributes {
			head.PAXRecords["SCHILY.xattr."+name] = value
		}
		must(t, w.WriteHeader(head))
		_, err := w.Write([]byte(f.Body))
		must(t, err)
	}
	must(t, w.Close())
	return out.Bytes()
}

// Files returns a layer of the files, compressed with gzip.
func Files(t testing.TB, files ...File) Layer {
	t.Helper()
	return Gzip(t, Tar(t, files...))
}

// Gzip returns the layer of an archive, compressed with gzip.
func Gzip(t testing.TB, archive []byte) Layer {
	t.Helper()
	var out bytes.Buffer
	w, err := gzip.NewWriterLevel(&out, gzip.BestSpeed)
	must(t, err)
	_, err = w.Write(archive)
	must(t, cmp.Or(err, w.Close()))
	return Layer{Blob: out.Bytes(), MediaType: types.OCILayer, DiffID: hashOf(archive)}
}

// Zstd returns the layer of an archive, compressed with zstd.
func Zstd(t testing.TB, archive []byte) Layer {
	t.Helper()
	w, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	must(t, err)
	return Layer{Blob: w.EncodeAll(archive, nil), MediaType: types.OCILayerZStd, DiffID: hashOf(archive)}
}

// Uncompressed returns the layer of an archive.
func Uncompressed(archive []byte) Layer {
	return Layer{Blob: archive, MediaType: types.OCIUncompressedLayer, DiffID: hashOf(archive)}
}

// Scratch returns an image whose only file is this host's static busybox, as /busybox. It skips the test if there is none.
func Scratch(t testing.TB, config Config) Image {
	t.Helper()
	return Image{Config: config, Layers: []Layer{Files(t, File{Name: "busybox", Body: busybox(t)})}}
}

// Busybox returns an image with a shell and the usual tools. It has the user app (1000), who is also in the group audio (29).
func Busybox(t testing.TB, config Config) Image {
	t.Helper()
	files := []File{
		Dir("bin"), {Name: "bin/busybox", Body: busybox(t)}, Dir("etc"), Dir("root"), Dir("home"),
		{Name: "tmp", Type: tar.TypeDir, Mode: 0o1777},
		{Name: "home/app", Type: tar.TypeDir, UID: 1000, GID: 1000},
		{Name: "etc/passwd", Mode: 0o644, Body: "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n"},
		{Name: "etc/group", Mode: 0o644, Body: "root:x:0:\naudio:x:29:app\napp:x:1000:\n"},
	}
	for _, program := range strings.Fields("cat echo env httpd id ip ls nc ping rm sh sleep test true wget") {
		files = append(files, Symlink("bin/"+program, "busybox"))
	}
	return Image{Config: config, Layers: []Layer{Files(t, files...)}}
}

func busybox(t testing.TB) string {
	t.Helper()
	at, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip(err)
	}
	program, err := os.ReadFile(at)
	must(t, err)
	return string(program)
}

// LayerCases returns an image whose upper layer has the changes that flattening the layers from the top gets wrong, and the
// files that it must have: the content of each, or "-> " and the target of a symbolic link.
func LayerCases(t testing.TB) (Image, map[string]string) {
	t.Helper()
	lower := Files(t,
		Dir("opaque"), File{Name: "opaque/old", Body: "old"},
		File{Name: "replaced", Body: "old"}, HardLink("replaced.other", "replaced"),
		File{Name: "deleted", Body: "old"}, HardLink("deleted.other", "deleted"),
		Dir("usr"), Dir("usr/lib"), Symlink("lib", "usr/lib"))
	upper := Zstd(t, Tar(t,
		File{Name: "opaque/new", Body: "new"}, File{Name: "opaque/.wh..wh..opq"},
		File{Name: "replaced", Body: "new"},
		File{Name: ".wh.deleted"},
		File{Name: "lib/library", Body: "new"}))
	return Image{Layers: []Layer{lower, upper}}, map[string]string{
		"opaque/new": "new", "replaced": "new", "replaced.other": "old", "deleted.other": "old",
		"lib": "-> usr/lib", "usr/lib/library": "new",
	}
}

// A document is an index, a manifest or a blob.
type document struct {
	mediaType types.MediaType
	data      []byte
}

func newDocument(t testing.TB, mediaType types.MediaType, value any) document {
	t.Helper()
	data, err := json.Marshal(value)
	must(t, err)
	return document{mediaType, data}
}

func (d document) descriptor() v1.Descriptor {
	return v1.Descriptor{MediaType: d.mediaType, Size: int64(len(d.data)), Digest: hashOf(d.data)}
}

func (i Image) platform() *v1.Platform {
	return &v1.Platform{OS: "linux", Architecture: cmp.Or(i.Architecture, runtime.GOARCH)}
}

// documents returns the manifest of the image, and the blobs that it names.
func (i Image) documents(t testing.TB) (manifest document, blobs []document) {
	t.Helper()
	config := v1.ConfigFile{OS: "linux", Architecture: i.platform().Architecture, Config: i.Config, RootFS: v1.RootFS{Type: "layers"}}
	m := v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1}
	for _, l := range i.Layers {
		blob := document{l.MediaType, l.Blob}
		blobs = append(blobs, blob)
		m.Layers = append(m.Layers, blob.descriptor())
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, l.DiffID)
	}
	configBlob := newDocument(t, types.OCIConfigJSON, config)
	m.Config = configBlob.descriptor()
	return newDocument(t, m.MediaType, m), append(blobs, configBlob)
}

func hashOf(data []byte) v1.Hash {
	return v1.Hash{Algorithm: "sha256", Hex: fmt.Sprintf("%x", sha256.Sum256(data))}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
