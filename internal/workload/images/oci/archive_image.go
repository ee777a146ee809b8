package oci

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"incusd/api"
	"incusd/internal/base/collect"
)

// maxIndexDepth limits the nesting of indexes. That of an archive may name one with the platforms of an image.
const maxIndexDepth = 3

// A savedImage is an entry of Docker's manifest.json. Config and Layers are paths in the archive.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

func (s savedImage) tag() string {
	if len(s.RepoTags) == 0 {
		return ""
	}
	return fmt.Sprintf("%.*s", maxName, s.RepoTags[0])
}

// A selection finds the image of an archive that suits the architectures best.
type selection struct {
	archive       *Archive
	architectures []string

	// best is nil until an image suits. rival is the name of another image that suits as well, or empty.
	best  *Image
	saved savedImage
	rival string
	// unsuitable has the platforms of the images that do not suit.
	unsuitable []string
	// missingConfig is the path of a configuration that a manifest names, but the archive lacks; empty if there is none.
	missingConfig string
}

// Image returns the archive's image for the first possible architecture. It fails if there are several such images.
func (a *Archive) Image(architectures []string) (*Image, error) {
	s := &selection{archive: a, architectures: architectures}
	if a.open(dockerManifest) != nil {
		if err := s.addSaved(); err != nil {
			return nil, err
		}
	}
	// Docker's own list has one platform of each image. Only the index has the others.
	if a.open(ociIndex) != nil && (s.best == nil || s.best.architecture != architectures[0]) {
		if err := s.addManifest(ociIndex, "", 0); err != nil {
			return nil, err
		}
	}
	switch {
	case s.best == nil && len(s.unsuitable) == 0 && s.missingConfig != "":
		return nil, damagedArchive("it lacks the file %.200q", s.missingConfig)
	case s.best == nil && len(s.unsuitable) == 0:
		return nil, damagedArchive("it has no container image")
	case s.best == nil:
		slices.Sort(s.unsuitable)
		return nil, wrongPlatform(inArchive, slices.Compact(s.unsuitable), architectures)
	case s.rival != "":
		return nil, api.Errorf(api.BadRequest, "The archive has several images, such as %q and %q", cmp.Or(s.saved.tag(), untagged), s.rival).
			WithHint("save each image with its tag to a file of its own: docker save NAME:TAG -o FILE")
	}
	return s.complete()
}

const untagged = "untagged"

// addSaved considers the images of Docker's manifest.json.
func (s *selection) addSaved() error {
	var list []savedImage
	if err := s.archive.decodeManifest(dockerManifest, &list); err != nil {
		return err
	}
	for _, saved := range list {
		if err := s.add(saved); err != nil {
			return err
		}
	}
	return nil
}

// addManifest considers the image of a manifest, or all images of an index.
func (s *selection) addManifest(file, tag string, depth int) error {
	if depth > maxIndexDepth {
		return damagedArchive("its indexes are nested too deeply")
	}
	var document struct {
		Config            v1.Descriptor
		Manifests, Layers []v1.Descriptor
	}
	if err := s.archive.decodeManifest(file, &document); err != nil {
		return err
	}
	if isImageConfig(document.Config) {
		return s.add(savedImage{Config: blobPath(document.Config), RepoTags: []string{tag}, Layers: collect.Map(document.Layers, blobPath)})
	}
	for _, entry := range document.Manifests {
		isOmitted := entry.Platform != nil && s.archive.open(blobPath(entry)) == nil // Docker saves the platforms that it has pulled
		if isOmitted || isAttestation(entry) {
			continue
		}
		name := cmp.Or(tag, entry.Annotations["io.containerd.image.name"], entry.Annotations["org.opencontainers.image.ref.name"])
		if err := s.addManifest(blobPath(entry), name, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func blobPath(blob v1.Descriptor) string {
	return path.Join("blobs", blob.Digest.Algorithm, blob.Digest.Hex)
}

// add considers one image. Among the variants of an architecture, the lowest is the best, as in a registry.
func (s *selection) add(saved savedImage) error {
	// For a platform whose layers it has not pulled, containerd may export only the manifest, and may list it in manifest.json.
	if s.archive.open(saved.Config) == nil {
		s.missingConfig = saved.Config
		return nil
	}
	config, err := s.archive.document(saved.Config)
	if err != nil {
		return err
	}
	image, err := newImage(cmp.Or(saved.tag(), inArchive), config)
	if err != nil {
		return err
	}
	rank := slices.Index(s.architectures, image.architecture)
	if rank < 0 {
		s.unsuitable = append(s.unsuitable, fmt.Sprintf("%.100s", image.platform()))
		return nil
	}
	order := -1
	if s.best != nil {
		order = cmp.Compare(rank, slices.Index(s.architectures, s.best.architecture))
	}
	if order == 0 && saved.tag() == s.saved.tag() {
		order = strings.Compare(image.config.Variant, s.best.config.Variant)
	}
	switch {
	case order < 0:
		s.best, s.saved, s.rival = image, saved, ""
	case order == 0 && saved.Config != s.saved.Config: // several tags may name one image
		s.rival = cmp.Or(saved.tag(), untagged)
	}
	return nil
}

// complete gives the best image its layers and properties.
func (s *selection) complete() (*Image, error) {
	image := s.best
	if err := image.checkLayers(len(s.saved.Layers)); err != nil {
		return nil, err
	}
	for n, name := range s.saved.Layers {
		file := s.archive.open(name)
		if file == nil {
			return nil, damagedArchive("it lacks the layer %.200q", name)
		}
		diffID := image.config.RootFS.DiffIDs[n]
		image.Layers = append(image.Layers, Layer{Location: name, SHA256: diffID.Hex, Size: file.Size(), diffID: diffID.String()})
	}
	// The description must not end as that of a pulled image does, or an update would take the tag for a name in a registry.
	tag := cmp.Or(s.saved.tag(), untagged)
	image.properties = map[string]string{"id": tag, "description": tag + " (OCI archive)"}
	return image, nil
}
