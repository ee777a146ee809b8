package oci

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// MaxLayers limits the layers of an image.
	MaxLayers = 256
	// maxChoices limits the entries of a Resolver's cache.
	maxChoices = 1024
)

var digestPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// A Resolver finds the manifests that names stand for. Public registries limit the downloads of manifests but not HEAD
// requests, so it caches its choices. The zero value is ready, and safe for concurrent use.
type Resolver struct {
	mu      sync.Mutex
	choices map[choice]string // the digest of the platform's manifest
}

// A choice is the input of choosing a manifest: the digest of an index or manifest, and the host's architectures.
type choice struct{ digest, architectures string }

// Resolve returns the digest of the image's manifest for the first possible architecture, given by the kernel's names. It
// always asks the registry, so success proves that the client has access.
func (r *Resolver) Resolve(ctx context.Context, c *Client, architectures []string) (string, error) {
	// Some registries do not answer HEAD, or omit the digest. The GET below reports a real failure.
	header, _, _ := c.query(ctx, http.MethodHead, "manifests", c.ref.identifier)
	key := choice{header.Get("Docker-Content-Digest"), strings.Join(architectures, ",")}
	isPinned := digestPattern.MatchString(c.ref.identifier)
	if digest := r.cached(key); digest != "" && (!isPinned || key.digest == c.ref.identifier) {
		return digest, nil
	}
	body, err := c.document(ctx, "manifests", c.ref.identifier)
	if err != nil {
		return "", err
	}
	key.digest = digestOf(body)
	var index v1.IndexManifest
	if err := decode(c.ref.String(), "manifest", body, &index); err != nil {
		return "", err
	}
	digest := key.digest
	if index.Manifests != nil {
		if digest, err = c.choose(index.Manifests, architectures); err != nil {
			return "", err
		}
	}
	r.remember(key, digest)
	return digest, nil
}

func (r *Resolver) cached(key choice) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.choices[key]
}

func (r *Resolver) remember(key choice, digest string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.choices == nil || len(r.choices) >= maxChoices {
		r.choices = map[choice]string{}
	}
	r.choices[key] = digest
}

// choose returns the digest of the best manifest of an index. Among the variants of an architecture, it takes the lowest, which
// every CPU runs. The platform of an entry is optional: one without it is the last choice, and its configuration decides.
func (c *Client) choose(manifests []v1.Descriptor, architectures []string) (string, error) {
	manifests = slices.DeleteFunc(manifests, isAttestation)
	lacksPlatform := func(m v1.Descriptor) bool { return m.Platform == nil }
	fallback, hasFallback := collect.Find(manifests, func(m v1.Descriptor) bool { return lacksPlatform(m) && m.ArtifactType == "" })
	manifests = slices.DeleteFunc(manifests, lacksPlatform)
	slices.SortStableFunc(manifests, func(a, b v1.Descriptor) int { return strings.Compare(a.Platform.Variant, b.Platform.Variant) })
	for _, wanted := range architectures {
		for _, m := range manifests {
			if architectureOf(*m.Platform) == wanted && m.Digest.Algorithm == "sha256" {
				return m.Digest.String(), nil
			}
		}
	}
	if hasFallback {
		return fallback.Digest.String(), nil
	}
	platforms := collect.Map(manifests, func(m v1.Descriptor) string { return m.Platform.String() })
	return "", wrongPlatform(c.ref.String(), platforms, architectures)
}

// architectureOf returns the kernel's name for the architecture of a platform, or "" if Linux cannot run it.
func architectureOf(p v1.Platform) string {
	switch {
	case p.OS != "linux":
		return ""
	case p.Architecture == "arm" && (p.Variant == "v7" || p.Variant == "v8"):
		return "arm" + p.Variant + "l"
	}
	name, _ := api.Architecture(p.Architecture)
	return name
}

// Image fetches the manifest with a digest, and its configuration. The image must be for one of the architectures.
func (c *Client) Image(ctx context.Context, digest string, architectures []string) (*Image, error) {
	if !digestPattern.MatchString(digest) {
		return nil, c.invalid("%.100q is not a SHA-256 digest", digest)
	}
	body, err := c.document(ctx, "manifests", digest)
	if err != nil {
		return nil, err
	}
	var manifest v1.Manifest
	switch err := decode(c.ref.String(), "manifest", body, &manifest); {
	case err != nil:
		return nil, err
	case !isImageConfig(manifest.Config):
		return nil, c.invalid("it is not a container image of schema 2; its configuration has the type %.100q", manifest.Config.MediaType)
	case manifest.Config.Digest.Algorithm != "sha256":
		return nil, c.invalid("its configuration has no SHA-256 digest")
	}
	if body, err = c.document(ctx, "blobs", manifest.Config.Digest.String()); err != nil {
		return nil, err
	}
	image, err := newImage(c.ref.String(), body)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(architectures, image.architecture) {
		return nil, wrongPlatform(image.name, []string{image.platform().String()}, architectures)
	}
	if err := image.checkLayers(len(manifest.Layers)); err != nil {
		return nil, err
	}
	image.properties = map[string]string{DigestProperty: digest, "id": c.ref.Name, "description": image.name + " (OCI)"}
	image.Layers, err = c.layers(manifest.Layers, image.config.RootFS.DiffIDs)
	return image, err
}

// layers ignores the URLs that a manifest may give for a layer, so that only the registry decides where requests go.
func (c *Client) layers(blobs []v1.Descriptor, diffIDs []v1.Hash) ([]Layer, error) {
	layers := make([]Layer, len(blobs))
	for n, blob := range blobs {
		if blob.Digest.Algorithm != "sha256" || blob.Size <= 0 || blob.Size > MaxSize {
			return nil, c.invalid("layer %d needs a SHA-256 digest, and a size of at most %d GiB", n+1, MaxSize>>30)
		}
		url := c.ref.url("blobs", blob.Digest.String())
		layers[n] = Layer{Location: url, SHA256: blob.Digest.Hex, Size: blob.Size, diffID: diffIDs[n].String()}
	}
	return layers, nil
}
