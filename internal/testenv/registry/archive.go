package registry

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

type savedImage struct {
	Config           string
	RepoTags, Layers []string
}

func (d document) file(name string) File { return File{Name: name, Body: string(d.data)} }

func (d document) path() string { return "blobs/sha256/" + hashOf(d.data).Hex }

// LegacyDockerArchive returns the files of docker save before version 25. A repeated layer is a link, and manifest.json is last.
func LegacyDockerArchive(t testing.TB, tag string, images ...Image) (files []File) {
	t.Helper()
	var list []savedImage
	stored := map[string]string{}
	for _, image := range images {
		_, blobs := image.documents(t)
		config := blobs[len(image.Layers)]
		saved := savedImage{Config: hashOf(config.data).Hex + ".json", RepoTags: strings.Fields(tag)}
		for _, layer := range blobs[:len(image.Layers)] {
			name := fmt.Sprintf("%064x/layer.tar", len(files))
			if first, ok := stored[layer.path()]; ok {
				files = append(files, Symlink(name, "../"+first))
			} else {
				files = append(files, layer.file(name))
				stored[layer.path()] = name
			}
			saved.Layers = append(saved.Layers, name)
		}
		files = append(files, config.file(saved.Config))
		list = append(list, saved)
	}
	slices.Reverse(files) // Docker's order is that of the names, which are hashes
	return append(files, newDocument(t, "", list).file("manifest.json"))
}

// OCIArchive returns the files of an OCI layout with one tag. That names an index of the images, and of a platform that is left out.
func OCIArchive(t testing.TB, tag string, images ...Image) []File {
	t.Helper()
	files := []File{{Name: "oci-layout", Body: `{"imageLayoutVersion":"1.0.0"}`}}
	omitted := v1.Descriptor{Digest: hashOf(nil), Platform: Image{Architecture: "riscv64"}.platform()}
	index := v1.IndexManifest{SchemaVersion: 2, Manifests: []v1.Descriptor{omitted}}
	for _, image := range images {
		manifest, blobs := image.documents(t)
		for _, blob := range append(blobs, manifest) {
			files = append(files, blob.file(blob.path()))
		}
		entry := manifest.descriptor()
		entry.Platform = image.platform()
		index.Manifests = append(index.Manifests, entry)
	}
	platforms := newDocument(t, types.OCIImageIndex, index)
	index.Manifests = []v1.Descriptor{platforms.descriptor()}
	index.Manifests[0].Annotations = map[string]string{"org.opencontainers.image.ref.name": tag}
	return append(files, platforms.file(platforms.path()), newDocument(t, "", index).file("./index.json"))
}

// WithoutBlobs removes the configuration and the layers of an image from an OCI layout. The image's manifest stays.
func WithoutBlobs(t testing.TB, files []File, image Image) []File {
	t.Helper()
	_, blobs := image.documents(t)
	for _, blob := range blobs {
		files = slices.DeleteFunc(files, func(f File) bool { return f.Name == blob.path() })
	}
	return files
}

// DockerArchive returns the files of docker save since version 25: an OCIArchive, and a manifest.json with the first image.
func DockerArchive(t testing.TB, tag string, images ...Image) []File {
	t.Helper()
	_, blobs := images[0].documents(t)
	saved := savedImage{Config: blobs[len(blobs)-1].path(), RepoTags: []string{tag}}
	for _, layer := range blobs[:len(blobs)-1] {
		saved.Layers = append(saved.Layers, layer.path())
	}
	return append(OCIArchive(t, tag, images...), newDocument(t, "", []savedImage{saved}).file("manifest.json"))
}
