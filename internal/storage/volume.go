package storage

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"incusd/api"
)

// A Kind is the purpose of a volume.
type Kind int

const (
	// KindCustom is a volume that a user creates and attaches to instances.
	KindCustom Kind = iota
	// KindContainer is the root volume of a container: rootfs, metadata.yaml and templates.
	KindContainer
	// KindImage is an unpacked image, from which container volumes are cloned.
	KindImage
	// kindTemporary is a temporary snapshot of another volume; see withTemporarySnapshot.
	kindTemporary
	// kindRecords is the volume with the pool's records; see recordVolume.
	kindRecords
)

// A pool groups its volumes in these directories, parent datasets or logical volume prefixes.
const (
	customDir     = "custom"
	containersDir = "containers"
	imagesDir     = "images"
)

var volumeDirs = []string{customDir, containersDir, imagesDir}

// stagingSuffix ends the name of a volume while it is being created or deleted. No ID contains a dot.
const stagingSuffix = ".begun"

// defaultCapacity is the size of a block device that has none configured.
const defaultCapacity = 10 * gibibyte

// A Volume is the desired state of a volume in a pool.
type Volume struct {
	Kind Kind
	// ID names a container volume or, as its fingerprint, an image volume. A container volume's ID is never reused.
	ID string
	// Project and Name name a custom volume.
	Project, Name string
	// ContentType is api.VolumeBlock or, also if empty, api.VolumeFilesystem. Only custom volumes can be block volumes.
	ContentType string
	// Config has the keys of ValidateVolume; "size" is "0" for no limit. A custom volume got the pool's defaults when
	// it was defined. The other kinds use the pool's current defaults for every key that is unset.
	Config map[string]string
	// Image is the fingerprint of the image from which a container volume is created, if any.
	Image string
	// EnforceSize is set if a project's disk limit depends on the size. A pool without quotas then refuses a size that
	// it would otherwise ignore.
	EnforceSize bool

	staged bool // the name has stagingSuffix
}

// ContainerVolume returns the container volume with an ID.
func ContainerVolume(id string) Volume { return Volume{Kind: KindContainer, ID: id} }

// ImageVolume returns the volume of an unpacked image.
func ImageVolume(fingerprint string) Volume { return Volume{Kind: KindImage, ID: fingerprint} }

// validate refuses a name that is special to the file system or to a tool.
func (v Volume) validate() error {
	special := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-'
	}
	switch {
	case v.Kind == KindCustom && !isFileName(v.diskName()):
		return api.Errorf(api.NameInvalid, "Invalid storage volume name: %q cannot be a folder", v.Name)
	case v.Kind != KindCustom && (v.ID == "" || v.ID[0] == '-' || strings.ContainsFunc(v.ID, special)):
		return api.Errorf(api.NameInvalid, "Invalid ID or fingerprint %q", v.ID)
	}
	return nil
}

// dir returns the element of volumeDirs that contains the volume.
func (v Volume) dir() string {
	switch v.Kind {
	case KindCustom, kindRecords:
		return customDir
	case KindContainer:
		return containersDir
	}
	return imagesDir
}

// diskName returns the volume's name within its dir.
func (v Volume) diskName() string {
	switch {
	case v.Kind == KindCustom:
		return v.Project + "_" + v.Name // unique, because project names have no underscore
	case v.Kind == kindRecords:
		return ".records"
	case v.staged:
		return v.ID + stagingSuffix
	}
	return v.ID
}

// path returns the volume's location relative to its pool.
func (v Volume) path() string { return v.dir() + "/" + v.diskName() }

// pathIn returns the volume's directory in a pool that is mounted at root.
func (v Volume) pathIn(root string) string { return filepath.Join(root, v.path()) }

// staging returns the volume under the name that it has while it is incomplete, so that a volume under its final name is
// complete after any crash. A custom volume is its own staging volume, because any other name could be a user's.
func (v Volume) staging() Volume {
	v.staged = v.Kind != KindCustom
	return v
}

// withStaging returns the distinct names that a volume can have, the staging name first.
func (v Volume) withStaging() []Volume {
	if staging := v.staging(); staging.staged {
		return []Volume{staging, v}
	}
	return []Volume{v}
}

func (v Volume) isBlock() bool { return v.ContentType == api.VolumeBlock }

// subject names the volume in messages.
func (v Volume) subject() string {
	if v.Kind == KindCustom {
		return fmt.Sprintf("the volume %q", v.Name)
	}
	return "the instance"
}

// config returns the volume's effective configuration in a pool.
func (v Volume) config(p Pool) map[string]string {
	if v.Kind == KindCustom {
		return v.Config
	}
	config := VolumeDefaults(p.Driver, api.VolumeFilesystem, p.Config)
	for key, value := range v.Config {
		config[key] = cmp.Or(value, config[key])
	}
	return config
}

// quota returns the limit in bytes of a volume that shares its pool's file system, or 0 if it has none.
func (v Volume) quota(p Pool) (uint64, error) {
	if v.isBlock() || v.Kind == KindImage || v.Kind == kindTemporary {
		return 0, nil
	}
	return sizeOf(v.config(p), "size")
}

// capacity returns the size in bytes of a volume that is a block device, and so cannot be unlimited.
func (v Volume) capacity(p Pool) (uint64, error) {
	config := v.config(p)
	size, err := sizeOf(config, "size")
	if err == nil && size == 0 && (config["size"] == "" || v.Kind != KindCustom) {
		return defaultCapacity, nil
	}
	return size, err
}
