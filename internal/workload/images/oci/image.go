package oci

import (
	"errors"
	"fmt"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// An Image is the manifest and the configuration of an image for one platform.
type Image struct {
	// Layers are in the order in which they apply.
	Layers []Layer
	// Legacy selects the conversion of release 0.4.0, to reproduce the fingerprint of an image of that release.
	Legacy bool

	// name is for messages, and properties say where the image comes from.
	name         string
	properties   map[string]string
	architecture string
	config       v1.ConfigFile
}

// A Layer is a tar archive with changes to the root file system.
type Layer struct {
	// Location is the URL of the layer's file in a registry, or its path in an Archive. The file may be compressed.
	Location string
	// SHA256, in hex, is that of the file in a registry, and that of the decompressed file in an Archive.
	SHA256 string
	// Size is that of the file, in bytes.
	Size int64

	diffID string // the digest of the decompressed file
}

// newImage returns an image with a configuration, and without layers.
func newImage(name string, config []byte) (*Image, error) {
	i := &Image{name: name}
	err := decode(name, "configuration", config, &i.config)
	i.architecture = architectureOf(i.platform())
	return i, err
}

func (i *Image) platform() v1.Platform {
	return v1.Platform{OS: i.config.OS, Architecture: i.config.Architecture, Variant: i.config.Variant}
}

// checkLayers checks the number of layers that the manifest has.
func (i *Image) checkLayers(n int) error {
	if n > MaxLayers {
		return api.Errorf(api.TooLarge, "The image %s has %d layers, the limit is %d", i.name, n, MaxLayers)
	}
	if n != len(i.config.RootFS.DiffIDs) {
		return invalid(i.name, "its manifest has %d layers, and its configuration %d", n, len(i.config.RootFS.DiffIDs))
	}
	return nil
}

// isImageConfig tells the configuration of a container image from that of an artifact, such as a Helm chart.
func isImageConfig(config v1.Descriptor) bool {
	return config.MediaType == types.OCIConfigJSON || config.MediaType == types.DockerConfigJSON
}

// isAttestation reports whether an entry of an index describes how another one was built.
func isAttestation(entry v1.Descriptor) bool {
	return entry.Platform != nil && entry.Platform.OS == "unknown"
}

// decode reads a JSON document of an image. kind names it in errors.
func decode(image, kind string, data []byte, into any) error {
	switch err := bounded.Unmarshal(data, into, MaxManifestMemory); {
	case errors.As(err, new(*bounded.LimitError)):
		return api.Errorf(api.TooLarge, "The %s of the image %s has %v", kind, image, err).WithHint("use another image")
	case err != nil:
		return invalid(image, "its %s cannot be read: %.200v", kind, err)
	}
	return nil
}

func invalid(image, format string, args ...any) error {
	return api.Errorf(api.BadRequest, "Invalid image %s: %s", image, fmt.Sprintf(format, args...)).
		WithHint("use another image, or build it again")
}

func wrongPlatform(image string, platforms, architectures []string) error {
	return api.Errorf(api.BadRequest, "The image %s is not available for %s; its platforms are %.500q",
		image, strings.Join(architectures, " or "), strings.Join(platforms, ", ")).
		WithHint("use another image, or a member with one of these architectures; docker build --platform selects that of your own image")
}
