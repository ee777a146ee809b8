// Package format reads and writes the archives of Incus's exports.
//
// An archive is a tar, usually compressed. Its first file is the Index. The snapshots follow, oldest first, and then the
// instance or volume. Each of these states is a complete directory tree, a disk image or, in an optimized archive, a send
// stream, which package storage reads and writes.
//
// An archive may be hostile. The package knows nothing of the cluster, and does not validate the configuration.
package format

import (
	"bytes"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"incusd/api"
	"incusd/yamltext"
)

const (
	indexEntry = "backup/index.yaml"
	// ConfigFile has the Config in an instance's directory. Incus imports the instance from that copy.
	ConfigFile = "backup.yaml"

	// maxIndex is in bytes. It, maxNodes and maxKeys bound the memory and time of the YAML parser, which needs about 200 bytes
	// per node, and compares all keys of a mapping with each other.
	maxIndex = 4 << 20
	maxNodes = 300_000
	maxKeys  = 10_000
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
	name, snapshots := "backup/container", "backup/snapshots/"
	if x.Type == api.VolumeCustom {
		name, snapshots = "backup/volume", "backup/volume-snapshots/"
	}
	if s != x.Current() {
		name = snapshots + x.Snapshots[s]
	}
	if x.IsBlock() {
		name += ".img"
	}
	return name
}

// Encode returns the content of ConfigFile.
func (c *Config) Encode() ([]byte, error) { return yamltext.Marshal(c) }

// isTooLarge estimates the number of nodes by the indicators that can begin one.
func isTooLarge(index []byte) bool {
	nodes := 0
	for _, indicator := range []string{"\n", "\r", ",", "[", "{", "- ", "? ", "-\t", "?\t", "\u0085", "\u2028", "\u2029"} {
		nodes += bytes.Count(index, []byte(indicator))
	}
	return len(index) > maxIndex || nodes > maxNodes
}

func parseIndex(text []byte) (*Index, error) {
	if isTooLarge(text) {
		return nil, api.Errorf(api.TooLarge, "The index of the archive is too large").WithHint("export it again without snapshots")
	}
	var x Index
	var root yaml.Node
	err := yaml.Unmarshal(text, &root)
	if err == nil {
		err = checkNode(&root)
	}
	if err == nil {
		err = root.Decode(&x)
	}
	if err != nil {
		return nil, invalid("%s: %.300v", indexEntry, err)
	}
	return &x, x.normalize()
}

func checkNode(n *yaml.Node) error {
	switch {
	case n.Kind == yaml.AliasNode:
		return fmt.Errorf("line %d has an alias", n.Line)
	case n.Kind == yaml.MappingNode && len(n.Content) > 2*maxKeys:
		return fmt.Errorf("the mapping in line %d has more than %d keys", n.Line, maxKeys)
	}
	for _, child := range n.Content {
		if err := checkNode(child); err != nil {
			return err
		}
	}
	return nil
}

// normalize checks an index, and orders the objects of the snapshots like their names.
func (x *Index) normalize() (err error) {
	c := &x.Config
	switch {
	case x.Type == "virtual-machine":
		return api.Errorf(api.NotImplemented, "The archive contains a virtual machine; this server runs containers only")
	case len(c.DependentVolumes) > 0:
		return api.Errorf(api.NotImplemented, "The archive contains dependent volumes, which are not supported").
			WithHint("export the instance with --root-only, and each volume with incus storage volume export")
	case x.Type == api.InstanceContainer && c.Container != nil:
		c.Snapshots, err = ordered(x.Snapshots, c.Snapshots, func(s *api.InstanceSnapshot) *string { return &s.Name })
	case x.Type == api.VolumeCustom && c.Volume != nil:
		c.VolumeSnapshots, err = ordered(x.Snapshots, c.VolumeSnapshots, func(s *api.StorageVolumeSnapshot) *string { return &s.Name })
	default:
		return api.Errorf(api.BadRequest, "Backup file is missing required information").WithHint("its %s describes neither a container nor a custom volume", indexEntry)
	}
	return err
}

func ordered[S any](names []string, snapshots []S, nameOf func(*S) *string) ([]S, error) {
	byName := map[string]S{}
	for _, s := range snapshots {
		name := nameOf(&s)
		*name = (*name)[strings.LastIndexByte(*name, '/')+1:] // old versions wrote PARENT/SNAPSHOT
		byName[*name] = s
	}
	var out []S
	for _, name := range names {
		s, ok := byName[name]
		if err := api.ValidateSnapshotName(name); err != nil {
			return nil, err
		} else if !ok {
			return nil, invalid("snapshot %q is listed twice, or has no configuration", name)
		}
		delete(byName, name)
		out = append(out, s)
	}
	return out, nil
}

func invalid(format string, args ...any) *api.Error {
	return api.Errorf(api.BadRequest, "Invalid backup archive: %s", fmt.Sprintf(format, args...)).WithHint("export it again")
}
