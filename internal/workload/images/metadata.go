package images

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/wait"
	"incusd/internal/shared/yamltext"
	"incusd/internal/workload/images/oci"
)

const (
	metadataFile = "metadata.yaml"
	rootfs       = "rootfs"
	templates    = "templates"
	// maxMetadata limits metadata.yaml and each template, in bytes.
	maxMetadata = 1 << 20
)

// Metadata is what metadata.yaml says of an image.
type Metadata struct {
	// Architecture has the kernel's name, such as "x86_64".
	Architecture string
	CreatedAt    time.Time
	// ExpiresAt is zero if the image does not say.
	ExpiresAt  time.Time
	Properties map[string]string
}

// parseMetadata reads metadata.yaml.
func parseMetadata(data []byte) (*Metadata, error) {
	var file struct {
		Architecture string            `yaml:"architecture"`
		CreationDate int64             `yaml:"creation_date"`
		ExpiryDate   int64             `yaml:"expiry_date"`
		Properties   map[string]string `yaml:"properties"`
	}
	if err := yamltext.Unmarshal(data, &file); err != nil {
		return nil, api.Errorf(api.BadRequest, "metadata.yaml of the image cannot be read: %v", err)
	}
	arch, ok := api.Architecture(file.Architecture)
	if !ok {
		return nil, api.Errorf(api.BadRequest, "Architecture isn't supported: %s", file.Architecture).
			WithHint("metadata.yaml of the image must name one, such as x86_64 or aarch64")
	}
	const lastSecond = 1 << 37 // in the year 6325: the replicated store can write that
	if file.CreationDate <= 0 || file.CreationDate > lastSecond {
		return nil, api.Errorf(api.BadRequest, "Missing creation date").
			WithHint("metadata.yaml of the image needs a creation_date, in seconds since 1970")
	}
	m := &Metadata{Architecture: arch, CreatedAt: time.Unix(file.CreationDate, 0).UTC(), Properties: file.Properties}
	if file.ExpiryDate > 0 && file.ExpiryDate <= lastSecond {
		m.ExpiresAt = time.Unix(file.ExpiryDate, 0).UTC()
	}
	return m, nil
}

// inside returns the path of an entry within the tar; false if it escapes. The root is ".".
func inside(name string) (string, bool) {
	if slices.Contains(strings.Split(name, "/"), "..") || strings.ContainsRune(name, 0) {
		return "", false
	}
	return path.Clean(strings.TrimLeft(name, "/")), true
}

// readMetadata finds metadata.yaml in a packed tar. If the tar must have the root file system too, it also checks that.
func readMetadata(ctx context.Context, payer allowance.Payer, file io.Reader, unified bool) (*Metadata, error) {
	in, err := unpacked(ctx, payer, file)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	var found *Metadata
	hasRoot, isArchive := !unified, false
	for t := tar.NewReader(wait.Reader(ctx, in)); found == nil || !hasRoot; {
		head, err := t.Next()
		switch {
		case errors.Is(err, io.EOF) && found == nil && isArchive:
			return nil, archiveError{api.Errorf(api.BadRequest, "The file is a Docker or OCI archive, which can only be uploaded").
				WithHint("download it, and run incus image import FILE")}
		case errors.Is(err, io.EOF) && found == nil:
			return nil, api.Errorf(api.BadRequest, "Metadata tarball is missing metadata.yaml").
				WithHint("the first file of an image must be a tar archive with metadata.yaml at its top level, " +
					"or come from docker save, not from docker export")
		case errors.Is(err, io.EOF):
			return nil, api.Errorf(api.BadRequest, "The image has no root file system").
				WithHint("a unified image needs a rootfs directory beside metadata.yaml; for a split image, specify both files")
		case err != nil:
			return nil, damaged(err)
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
		name, _ := inside(head.Name)
		if name == rootfs || strings.HasPrefix(name, rootfs+"/") {
			hasRoot = true
		}
		if unified && oci.IsArchiveIndex(name) {
			isArchive = true
		}
		if name != metadataFile || head.Typeflag != tar.TypeReg {
			continue
		}
		data, err := readSmall(t, name)
		if err != nil {
			return nil, err
		}
		if found, err = parseMetadata(data); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// readSmall reads a file of the metadata.
func readSmall(r io.Reader, name string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxMetadata+1))
	if err != nil {
		return nil, damaged(err)
	}
	if len(data) > maxMetadata {
		return nil, api.Errorf(api.TooLarge, "%s of the image has more than %d bytes", name, maxMetadata)
	}
	return data, nil
}
