package format

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

// A plain archive has the settings of an instance twice: in its index, and in its ConfigFile. Incus imports those of the
// ConfigFile, so that is the one that people edit. LXD before 5.0.1 has them only there.

const (
	// maxDifferences bounds the settings that a message names.
	maxDifferences = 5
	// maxFileName is the longest name of a snapshot or a device that can be valid, in bytes.
	maxFileName = 255
)

func (x *Index) hasConfigFile() bool { return x.Type == api.InstanceContainer && !x.Optimized }

// parseConfigFile returns the instance and the snapshots in the text of a ConfigFile. It takes from the index what that lacks.
func (x *Index) parseConfigFile(text []byte) (Config, error) {
	if yamltext.CheckSize(text) != nil && x.Config.Container != nil { // it also lists the snapshots that were not exported
		return x.Config, nil
	}
	var c Config
	if err := decode(configEntry, text, &c); err != nil {
		return c, err
	}
	if err := c.convert(); err != nil {
		return c, err
	}
	merged := x.Config
	merged.Snapshots = slices.Concat(x.Config.Snapshots, c.Snapshots) // the last one with a name counts
	if c.Container != nil {
		merged.Container = c.Container
	}
	return merged, nil
}

// withConfigFile returns a complete index with the settings of a ConfigFile, and names those that differ from the index.
func (x *Index) withConfigFile(text []byte) (next *Index, differences string, err error) {
	next = new(*x)
	if next.Config, err = x.parseConfigFile(text); err != nil {
		return nil, "", err
	}
	if err := next.complete(); err != nil {
		return nil, "", err
	}
	if former := *x; former.complete() == nil {
		differences = describeDifferences(former.Config.settings(), next.Config.settings())
	}
	return next, differences, nil
}

// checkConfigFile refuses a ConfigFile that arrives after the instance has been validated with other settings.
func (x *Index) checkConfigFile(text []byte) error {
	_, differences, err := x.withConfigFile(text)
	if err != nil || differences == "" {
		return err
	}
	return api.Errorf(api.BadRequest, "The files %s and %s of the archive differ in %s", indexEntry, configEntry, differences).
		WithHint("make the same change in both; or, to apply %s, %s", ConfigFile, repackHint)
}

const repackHint = "unpack the archive as root and pack its directory again, both with tar --numeric-owner --xattrs --xattrs-include='*'"

// A setting names a value of an instance or its snapshot. Joining its parts would copy a long name once for each key.
type setting struct{ snapshot, section, device, key string }

func (s setting) String() string {
	name := s.key
	if s.section != "" {
		name = s.section + "." + s.device + "." + s.key
	}
	if s.snapshot != "" {
		return s.snapshot + "/" + name
	}
	return name
}

func (s setting) compare(other setting) int {
	return cmp.Or(cmp.Compare(s.snapshot, other.snapshot), cmp.Compare(s.section, other.section),
		cmp.Compare(s.device, other.device), cmp.Compare(s.key, other.key))
}

// settings returns the values that an import uses. It abbreviates names that are too long to be valid.
func (c *Config) settings() map[setting]string {
	all := map[setting]string{}
	short := func(name string) string { return name[:min(len(name), maxFileName)] }
	add := func(snapshot string, put api.InstancePut, expanded map[string]api.ConfigMap) {
		own := func(key string) setting { return setting{snapshot: snapshot, key: key} }
		all[own("architecture")] = put.Architecture
		all[own("description")] = put.Description
		all[own("ephemeral")] = fmt.Sprint(put.Ephemeral)
		all[own("profiles")] = strings.Join(put.Profiles, "\n")
		for key, value := range put.Config {
			if !changesAtRunTime(key) {
				all[own(key)] = value
			}
		}
		for name, device := range expanded {
			if device["type"] == "disk" && device["path"] == "/" {
				all[setting{snapshot, "expanded_devices", short(name), "size"}] = device["size"]
			}
		}
		for name, device := range put.Devices {
			for key, value := range device {
				all[setting{snapshot, "devices", short(name), key}] = value
			}
		}
	}
	add("", c.Container.InstancePut, c.Container.ExpandedDevices)
	for _, s := range c.Snapshots {
		put := api.InstancePut{Architecture: s.Architecture, Ephemeral: s.Ephemeral, Profiles: s.Profiles, Config: s.Config, Devices: s.Devices}
		add(short(s.Name), put, s.ExpandedDevices)
		if s.ExpiresAt.Unix() > 0 {
			all[setting{snapshot: short(s.Name), key: "expires_at"}] = s.ExpiresAt.UTC().Format(time.RFC3339)
		}
	}
	return all
}

// changesAtRunTime reports whether the two files may differ in a key although nobody has edited them, since Incus writes them
// at different moments.
func changesAtRunTime(key string) bool {
	isIdentity := key == "volatile.uuid" || key == "volatile.cloud-init.instance-id" || strings.HasSuffix(key, ".hwaddr")
	return strings.HasPrefix(key, "volatile.") && !isIdentity
}

func describeDifferences(a, b map[setting]string) string {
	differing := maps.Clone(a)
	maps.Copy(differing, b)
	maps.DeleteFunc(differing, func(s setting, _ string) bool { return a[s] == b[s] })
	var names []string
	for _, s := range slices.SortedFunc(maps.Keys(differing), setting.compare) {
		if len(names) == maxDifferences {
			names = append(names, fmt.Sprintf("and %d more", len(differing)-maxDifferences))
			break
		}
		names = append(names, fmt.Sprintf("%+.80q", s.String()))
	}
	return strings.Join(names, ", ")
}
