// Package format reads and writes the archives of Incus's exports.
//
// An archive is a tar, usually compressed. Its first file is the Index. The snapshots follow, oldest first, and then the
// instance or volume. Each of these states is a complete directory tree, a disk image or, in an optimized archive, a send
// stream, which package storage reads and writes. An archive in another order is spooled, and then read in this one.
//
// An archive may be hostile. The package knows nothing of the cluster, and does not validate the configuration.
package format

import (
	"cmp"
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

const (
	indexEntry = "backup/index.yaml"
	// ConfigFile has the Config in an instance's directory. Incus imports the instance from that copy.
	ConfigFile  = "backup.yaml"
	instanceDir = "backup/container"
	configEntry = instanceDir + "/" + ConfigFile
)

// An Index describes an archive.
type Index struct {
	Name    string `yaml:"name"`
	Backend string `yaml:"backend"` // the storage driver
	Pool    string `yaml:"pool"`
	// Snapshots has their names, oldest first.
	Snapshots       []string `yaml:"snapshots,omitempty"`
	Optimized       bool     `yaml:"optimized"`
	OptimizedHeader bool     `yaml:"optimized_header"`
	// Type is api.InstanceContainer or api.VolumeCustom.
	Type   string `yaml:"type"`
	Config Config `yaml:"config"`
	Origin Origin `yaml:"incusd_origin,omitempty"`
}

// Config has the objects of an archive. That of a custom volume has only Volume and VolumeSnapshots. After Open, the list of
// snapshots for the archive's type corresponds to Index.Snapshots.
type Config struct {
	Container        *api.Instance               `yaml:"container,omitempty"`
	Snapshots        []api.InstanceSnapshot      `yaml:"snapshots,omitempty"`
	Pool             *api.StoragePool            `yaml:"pool,omitempty"`
	Profiles         []api.Profile               `yaml:"profiles,omitempty"`
	Volume           *api.StorageVolume          `yaml:"volume,omitempty"`
	VolumeSnapshots  []api.StorageVolumeSnapshot `yaml:"volume_snapshots,omitempty"`
	DependentVolumes []struct{}                  `yaml:"dependent_volumes,omitempty"`

	// LXD 6 writes version 2, with Instance and Volumes in place of Container, Volume and VolumeSnapshots. Open converts them.
	Version  int           `yaml:"version,omitempty"`
	Instance *api.Instance `yaml:"instance,omitempty"`
	Volumes  []lxdVolume   `yaml:"volumes,omitempty"`
}

type lxdVolume struct {
	api.StorageVolume `yaml:",inline"`
	Snapshots         []api.StorageVolumeSnapshot `yaml:"snapshots"`
}

// convert fills the fields of version 1 from those of version 2, and shortens the names of the snapshots.
func (c *Config) convert() error {
	if c.Version > 2 {
		return api.Errorf(api.NotImplemented, "The archive has version %d of LXD's format; this server reads versions 1 and 2", c.Version).
			WithHint("export it again with lxc export --export-version 2")
	}
	c.Container = cmp.Or(c.Container, c.Instance)
	if c.Container == nil && c.Volume == nil && len(c.Volumes) == 1 {
		c.Volume, c.VolumeSnapshots = &c.Volumes[0].StorageVolume, c.Volumes[0].Snapshots
	}
	c.Version, c.Instance, c.Volumes = 0, nil, nil
	short := func(name string) string { return name[strings.LastIndexByte(name, '/')+1:] } // old versions wrote PARENT/SNAPSHOT
	for n := range c.Snapshots {
		c.Snapshots[n].Name = short(c.Snapshots[n].Name)
	}
	for n := range c.VolumeSnapshots {
		c.VolumeSnapshots[n].Name = short(c.VolumeSnapshots[n].Name)
	}
	return nil
}

// A State is a position in Index.Snapshots or, one past the last, the instance or volume itself.
type State int

// Current returns the State of the instance or volume itself.
func (x *Index) Current() State { return State(len(x.Snapshots)) }

// IsBlock reports whether the states are disk images.
func (x *Index) IsBlock() bool {
	return x.Type == api.VolumeCustom && x.Config.Volume.ContentType == api.VolumeBlock
}

// entry returns the name of a state's directory or disk image.
func (x *Index) entry(s State) string {
	name, snapshots := instanceDir, "backup/snapshots/"
	if x.Type == api.VolumeCustom {
		name, snapshots = "backup/volume", "backup/volume-snapshots/"
	}
	if s != x.Current() {
		name = snapshots + x.Snapshots[s]
	}
	return name + x.imageSuffix()
}

func (x *Index) imageSuffix() string {
	if x.IsBlock() {
		return ".img"
	}
	return ""
}

// Encode returns the content of ConfigFile.
func (c *Config) Encode() ([]byte, error) { return yamltext.Marshal(c) }

// parseIndex returns an index that still needs its complete method.
func parseIndex(text []byte) (*Index, error) {
	var x Index
	if err := decode(indexEntry, text, &x); err != nil {
		return nil, err
	}
	x.Type = cmp.Or(x.Type, api.InstanceContainer) // LXD 3 had no other
	switch {
	case x.Type == "virtual-machine":
		return nil, api.Errorf(api.NotImplemented, "The archive contains a virtual machine; this server runs containers only")
	case len(x.Config.DependentVolumes) > 0:
		return nil, api.Errorf(api.NotImplemented, "The archive contains dependent volumes, which are not supported").
			WithHint("export the instance with --root-only, and each volume with incus storage volume export")
	}
	return &x, x.Config.convert()
}

// complete checks that an index has the objects for its type, and orders those of the snapshots like their names.
func (x *Index) complete() (err error) {
	switch c := &x.Config; {
	case x.Type == api.InstanceContainer && c.Container != nil:
		c.Snapshots, err = ordered(x.Snapshots, c.Snapshots, func(s api.InstanceSnapshot) string { return s.Name })
	case x.Type == api.VolumeCustom && c.Volume != nil:
		c.VolumeSnapshots, err = ordered(x.Snapshots, c.VolumeSnapshots, func(s api.StorageVolumeSnapshot) string { return s.Name })
	case x.Type == api.InstanceContainer && x.Optimized:
		return errIncomplete().WithHint("an optimized archive of LXD before 5.0.1 has its settings only inside a stream; " +
			"export it again without --optimized-storage")
	case x.Type == api.InstanceContainer:
		return errIncomplete().WithHint("neither %s nor %s describes the container", indexEntry, configEntry)
	default:
		return errIncomplete().WithHint("its %s describes neither a container nor a custom volume", indexEntry)
	}
	return err
}

func errIncomplete() *api.Error {
	return api.Errorf(api.BadRequest, "Backup file is missing required information")
}

// ordered returns the snapshots with these names. A name must be that of a file; it need not be valid on this server.
func ordered[S any](names []string, snapshots []S, nameOf func(S) string) ([]S, error) {
	byName := map[string]S{}
	for _, s := range snapshots {
		byName[nameOf(s)] = s
	}
	var out []S
	for _, name := range names {
		s, ok := byName[name]
		switch {
		case name == "", name == ".", name == "..", strings.ContainsAny(name, "/\x00"):
			return nil, invalid("the snapshot name %.80q is not a file name", name).WithHint("rename the snapshot, and export again")
		case !ok:
			return nil, invalid("snapshot %.80q is listed twice, or has no configuration", name)
		}
		delete(byName, name)
		out = append(out, s)
	}
	return out, nil
}

func invalid(format string, args ...any) *api.Error {
	return api.Errorf(api.BadRequest, "Invalid backup archive: %s", fmt.Sprintf(format, args...)).WithHint("export it again")
}
