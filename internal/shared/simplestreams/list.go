package simplestreams

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// A File is a file of an image.
type File struct {
	// Path is relative to the URL of the server.
	Path   string
	SHA256 string
	Size   int64
}

// An Image is an image of containers on an image server.
type Image struct {
	// Fingerprint is the SHA-256 of all files, one after the other.
	Fingerprint string
	// Files has the metadata and the root file system, or a single file with both.
	Files []File
	// Architecture has the kernel's name. Listed is the name that the server has for it.
	Architecture, Listed string
	Properties           map[string]string
	CreatedAt, ExpiresAt time.Time
	// Aliases are those that mean this image and no other one with the same Listed.
	Aliases []string
}

// Size is that of all files together, in bytes.
func (i *Image) Size() int64 {
	var n int64
	for _, f := range i.Files {
		n += f.Size
	}
	return n
}

// entryMemory is about what a string takes as an entry of a map or slice, beside its bytes.
const entryMemory = 96

// Memory estimates the bytes that images take in memory.
func Memory(images ...*Image) int64 {
	n := 0
	for _, i := range images {
		n += 4*entryMemory + len(i.Fingerprint)
		for key, value := range i.Properties {
			n += entryMemory + len(key) + len(value)
		}
		for _, f := range i.Files {
			n += entryMemory + len(f.Path) + len(f.SHA256)
		}
		for _, alias := range i.Aliases {
			n += entryMemory + len(alias)
		}
	}
	return int64(n)
}

type index struct {
	Index map[string]struct {
		DataType string   `json:"datatype"`
		Path     string   `json:"path"`
		Products []string `json:"products"`
	} `json:"index"`
}

// lists returns the paths of the lists of images that an index names.
func lists(data []byte) ([]string, error) {
	var file index
	if err := bounded.Unmarshal(data, &file, MaxListMemory); err != nil {
		return nil, fmt.Errorf("parse the index: %w", err)
	}
	var paths []string
	for _, entry := range file.Index {
		if entry.DataType == "image-downloads" && len(entry.Products) > 0 && cleanPath(entry.Path) != "" {
			paths = append(paths, cleanPath(entry.Path))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths), nil
}

type product struct {
	Aliases      string             `json:"aliases"`
	Arch         string             `json:"arch"`
	OS           string             `json:"os"`
	Release      string             `json:"release"`
	ReleaseTitle string             `json:"release_title"`
	Version      string             `json:"version"`
	Variant      string             `json:"variant"`
	SupportEOL   string             `json:"support_eol"`
	Requirements map[string]any     `json:"requirements"`
	Versions     map[string]version `json:"versions"`
}

type version struct {
	Label string          `json:"label"`
	Items map[string]item `json:"items"`
}

type item struct {
	Type           string `json:"ftype"`
	Path           string `json:"path"`
	Size           int64  `json:"size"`
	SHA256         string `json:"sha256"`
	CombinedType   string `json:"combined_type"`
	WithSquashfs   string `json:"combined_squashfs_sha256"`
	WithRootXZ     string `json:"combined_rootxz_sha256"`
	WithAnyRootTar string `json:"combined_sha256"`
}

// A candidate is an image with what decides about its aliases.
type candidate struct {
	*Image
	serial, kind string
	aliases      string // separated by commas
}

// Parse returns the images of containers in lists of products. Images that it does not understand are left out.
func Parse(files ...[]byte) ([]*Image, error) {
	var all []candidate
	var memory int64
	for _, data := range files {
		var file struct {
			Products map[string]product `json:"products"`
		}
		if err := bounded.Unmarshal(data, &file, MaxListMemory); err != nil {
			return nil, fmt.Errorf("parse the image list: %w", err)
		}
		for _, key := range slices.Sorted(maps.Keys(file.Products)) {
			for c := range file.Products[key].images {
				// Each version repeats the texts of its product, so the images can be much larger than the list.
				memory += Memory(c.Image) + int64(len(c.aliases)) + entryMemory*int64(strings.Count(c.aliases, ","))
				if memory > MaxImagesMemory {
					return nil, fmt.Errorf("its images take more than %d MiB of memory", MaxImagesMemory>>20)
				}
				if c.isValid() {
					maps.DeleteFunc(c.Properties, func(_, value string) bool { return value == "" })
					all = append(all, c)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int {
		return cmp.Or(strings.Compare(a.Properties["os"], b.Properties["os"]), strings.Compare(a.Properties["release"], b.Properties["release"]),
			strings.Compare(a.Properties["variant"], b.Properties["variant"]), strings.Compare(b.serial, a.serial),
			strings.Compare(a.Architecture, b.Architecture), strings.Compare(b.kind, a.kind)) // squashfs comes before root.tar.xz
	})
	taken := map[string]bool{}
	out := make([]*Image, 0, len(all))
	for _, c := range all {
		for name := range strings.SplitSeq(c.aliases, ",") {
			name = strings.TrimSpace(name)
			if of := name + " " + c.Listed; name != "" && !taken[of] {
				taken[of] = true
				c.Aliases = append(c.Aliases, strings.Clone(name))
			}
		}
		out = append(out, c.Image)
	}
	return out, nil
}

func (p product) images(yield func(candidate) bool) {
	arch, ok := api.Architecture(p.Arch)
	if !ok {
		return
	}
	for serial, v := range p.Versions {
		created, err := time.Parse("20060102", serial[:min(8, len(serial))])
		if err != nil {
			continue
		}
		for kind, files := range v.files() {
			i := &Image{Files: files, Architecture: arch, Listed: p.Arch, CreatedAt: created, ExpiresAt: time.Unix(0, 0).UTC()}
			if end, err := time.Parse(time.DateOnly, p.SupportEOL); err == nil {
				i.ExpiresAt = end
			}
			i.Fingerprint = files[0].SHA256
			if len(files) == 2 {
				i.Fingerprint = v.fingerprint(kind)
			}
			i.Properties = p.properties(serial, v.Label, kind)
			if !yield(candidate{Image: i, serial: serial, kind: kind, aliases: p.Aliases}) {
				return
			}
		}
	}
}

func (c candidate) isValid() bool {
	return isHash(c.Fingerprint) && !slices.ContainsFunc(c.Files, func(f File) bool { return !isHash(f.SHA256) || f.Path == "" })
}

// files returns the files of each image of a version, by the type of the root file system.
func (v version) files() map[string][]File {
	out := map[string][]File{}
	meta, hasMetadata := v.metadata()
	metadata := File{cleanPath(meta.Path), meta.SHA256, meta.Size}
	for _, i := range v.Items {
		file := File{cleanPath(i.Path), i.SHA256, i.Size}
		switch i.Type {
		case "incus_combined.tar.gz":
			if i.CombinedType != "virtual-machine" {
				out["tar.gz"] = []File{file}
			}
		case "squashfs", "root.tar.xz":
			if hasMetadata {
				out[i.Type] = []File{metadata, file}
			}
		}
	}
	return out
}

func (v version) metadata() (item, bool) {
	for _, i := range v.Items {
		if i.Type == "incus.tar.xz" {
			return i, true
		}
	}
	return item{}, false
}

func (v version) fingerprint(kind string) string {
	meta, _ := v.metadata()
	if kind == "squashfs" {
		return meta.WithSquashfs
	}
	return cmp.Or(meta.WithRootXZ, meta.WithAnyRootTar)
}

func (p product) properties(serial, label, kind string) map[string]string {
	description := fmt.Sprintf("%s %s %s", p.OS, cmp.Or(p.ReleaseTitle, p.Release), p.Arch)
	for _, part := range []string{p.Variant, label, serial} {
		if part != "" && part != "default" {
			description += " (" + part + ")"
		}
	}
	out := map[string]string{
		"os": p.OS, "release": p.Release, "version": p.Version, "architecture": p.Arch, "label": label, "serial": serial,
		"description": description, "variant": p.Variant, "type": kind,
	}
	for key, value := range p.Requirements {
		out["requirements."+key] = fmt.Sprint(value)
	}
	return out
}

func isHash(text string) bool { return len(text) == 64 && strings.Trim(text, "0123456789abcdef") == "" }

// cleanPath normalizes a path relative to the server's URL, which a leading slash also refers to. It returns "" if the
// path does not name a file below that URL.
func cleanPath(file string) string {
	clean := path.Clean(strings.TrimLeft(file, "/"))
	if clean == "." || !fs.ValidPath(clean) || strings.Contains(file, "://") || strings.ContainsAny(file, "?#\\") {
		return ""
	}
	return clean
}

// Find returns the image that an alias, or the beginning of a fingerprint, means on a machine that runs programs of these
// architectures, the best one first.
func Find(images []*Image, name string, architectures []string) (*Image, error) {
	name = cmp.Or(name, "default")
	var best *Image
	rank := len(architectures) + 1
	for _, i := range images {
		plain, withArch := strings.CutSuffix(name, "/"+i.Listed)
		at := slices.Index(architectures, i.Architecture)
		if at < 0 {
			at = len(architectures)
		}
		if withArch && slices.Contains(i.Aliases, plain) {
			return i, nil
		}
		if slices.Contains(i.Aliases, name) && at < rank {
			best, rank = i, at
		}
	}
	if best != nil {
		return best, nil
	}
	found := slices.DeleteFunc(slices.Clone(images), func(i *Image) bool { return !strings.HasPrefix(i.Fingerprint, name) })
	switch {
	case len(found) == 0:
		return nil, api.Errorf(api.NotFound, "Failed getting image: The requested image couldn't be found").
			WithHint("check the name; incus image list REMOTE: lists the available images")
	case len(found) > 1:
		return nil, api.Errorf(api.BadRequest, "More than one match for the provided partial fingerprint").WithHint("use a longer prefix")
	}
	return found[0], nil
}
