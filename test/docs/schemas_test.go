package docs

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/network"
	"incusd/internal/host/storage"
)

// keySections pairs the schemas with the descriptions of their keys.
func keySections() []section {
	gaps := schema.Gaps()
	checked := func(check func(before, after map[string]string) error) func(key, value string) error {
		return func(key, value string) error { return check(nil, map[string]string{key: value}) }
	}
	return []section{
		{
			heading: "## Project",
			intro: "Set with ´incus project set NAME KEY=VALUE´. The ´features.*´ keys can change only while the project is empty, and their\n" +
				"defaults are those of a new project. The ´restricted.*´ keys apply only with ´restricted=true´.",
			variants: []variant{{gaps: gaps["project"], validate: checked(schema.CheckProject)}},
			keys:     projectKeys,
		},
		{
			heading: "## Instance and profile",
			intro: "Set with ´incus config set NAME KEY=VALUE´ or ´incus profile set NAME KEY=VALUE´. Resource limits and kernel modules change\n" +
				"while the container runs; most other keys apply from the next start. An instance also has ´image.*´, the\n" +
				"properties of its image, and ´volatile.*´, which the daemon maintains.",
			variants: []variant{{gaps: gaps["instance, profile"], validate: checked(schema.CheckProfile)}},
			keys:     instanceKeys,
		},
		{
			heading: "## Devices",
			intro: "Add with ´incus config device add INSTANCE NAME TYPE KEY=VALUE´. Every device accepts ´user.*´. A device of type ´none´ has\n" +
				"no options, and masks a profile's device of the same name. These types are accepted with a warning, and\n" +
				"[prevent containers from starting](unsupported.md): " + strings.Join(unsupportedDevices(gaps), ", ") + ".",
		},
		{
			heading: "### Disk",
			intro:   "The root disk has ´path=/´ and ´pool´. Any other disk has ´source´ and ´path´.",
			variants: []variant{deviceVariant("disk", gaps["device disk"],
				api.ConfigMap{"type": "disk", "path": "/mnt", "source": "/srv"}, api.ConfigMap{"type": "disk", "path": "/", "pool": "default"})},
			keys: diskKeys,
		},
		{
			heading: "### NIC",
			intro: "A NIC has either ´network´, or ´nictype´ and, unless that is ´p2p´, ´parent´. A NIC on a managed network has the options of\n" +
				"the matching type, which is ´bridged´ for a bridge.",
			column: "NIC types", variants: nicVariants(gaps), keys: nicKeys,
		},
		{
			heading: "### unix-char and unix-block",
			intro:   "A device needs ´source´ or ´path´.",
			column:  "Types", variants: []variant{unixVariant("unix-block", gaps), unixVariant("unix-char", gaps)}, keys: unixKeys,
		},
		{
			heading: "### Proxy",
			intro:   "A device needs ´listen´ and ´connect´; see [Publish ports](../how-to/ports.md).",
			variants: []variant{deviceVariant("proxy", gaps["device proxy"],
				api.ConfigMap{"type": "proxy", "listen": "unix:/run/x", "connect": "tcp:127.0.0.1:80"},
				api.ConfigMap{"type": "proxy", "listen": "tcp:0.0.0.0:80", "connect": "tcp:0.0.0.0:80"})},
			keys: proxyKeys,
		},
		{
			heading: "## Storage pool",
			intro: "Set with ´incus storage set POOL KEY=VALUE´, and member-specific keys with ´--target MEMBER´. ´volume.KEY´ is the default\n" +
				"of [´KEY´](#storage-volume) for new volumes. ´user.*´ is free-form.",
			column: "Drivers", variants: storageVariants("storage pool", validatePool), keys: withPoolTraits(poolKeys),
		},
		{
			heading: "## Storage volume",
			intro:   "Set with ´incus storage volume set POOL VOLUME KEY=VALUE´. The pool's ´volume.KEY´ overrides a default. ´user.*´ is free-form.",
			column:  "Drivers", variants: storageVariants("storage volume", validateVolume), keys: volumeKeys,
		},
		{
			heading:  "## Bridge network",
			intro:    "Set with ´incus network set NAME KEY=VALUE´, and member-specific keys with ´--target MEMBER´. ´user.*´ is free-form.",
			variants: networkVariants(func(t network.Traits) bool { return t.OwnsBridge }), keys: withNetworkTraits(bridgeKeys),
		},
		{
			heading: "## Macvlan, physical and SR-IOV networks",
			intro:   "These networks use an existing host interface. Containers cannot attach to an ´sriov´ network. ´user.*´ is free-form.",
			column:  "Types", variants: networkVariants(func(t network.Traits) bool { return !t.OwnsBridge }), keys: withNetworkTraits(parentKeys),
		},
		{
			heading:  "## Cluster member",
			intro:    "Set with ´incus cluster set MEMBER KEY=VALUE´. ´user.*´ is free-form.",
			variants: []variant{{gaps: map[string]support.Gap{"scheduler.instance": {}}}}, // the replicated store has the schema
			keys:     memberKeys,
		},
		{
			heading:  "## Cluster group",
			intro:    "Set with ´incus cluster group set GROUP KEY=VALUE´. ´user.*´ is free-form.",
			variants: []variant{{gaps: gaps["cluster group"]}},
		},
	}
}

func unsupportedDevices(gaps map[string]map[string]support.Gap) (kinds []string) {
	for _, object := range slices.Sorted(maps.Keys(gaps)) {
		if kind, ok := strings.CutPrefix(object, "device "); ok && !works(gaps[object]["type"]) {
			kinds = append(kinds, code(kind))
		}
	}
	return kinds
}

// deviceVariant accepts an option that is valid on one of the given devices.
func deviceVariant(name string, gaps map[string]support.Gap, devices ...api.ConfigMap) variant {
	gaps = maps.Clone(gaps)
	delete(gaps, "type")
	return variant{name, gaps, func(key, value string) (err error) {
		for _, device := range devices {
			device = maps.Clone(device)
			device[key] = value
			if err = schema.CheckDevices(nil, map[string]api.ConfigMap{"d": device}, func(string) string { return "" }); err == nil {
				break
			}
		}
		return err
	}}
}

func unixVariant(kind string, gaps map[string]map[string]support.Gap) variant {
	return deviceVariant(kind, gaps["device "+kind], api.ConfigMap{"type": kind, "path": "/dev/x", "major": "1", "minor": "1"})
}

func nicVariants(gaps map[string]map[string]support.Gap) (variants []variant) {
	for _, object := range slices.Sorted(maps.Keys(gaps)) {
		if kind, ok := strings.CutPrefix(object, "device nic, "); ok {
			options := maps.Clone(gaps["device nic"])
			maps.Copy(options, gaps[object])
			if kind != "p2p" { // no type of managed network has such NICs
				options["network"] = support.Gap{}
			}
			variants = append(variants, deviceVariant(kind, options, api.ConfigMap{"type": "nic", "nictype": kind, "parent": "eth0"}))
		}
	}
	return variants
}

var storageDrivers = []string{"btrfs", "dir", "lvm", "zfs"}

func validatePool(driver, key, value string) error {
	_, err := storage.ValidatePool(driver, nil, map[string]string{key: value})
	return err
}

func validateVolume(driver, key, value string) (err error) {
	for _, content := range []string{api.VolumeFilesystem, api.VolumeBlock} {
		if _, err = storage.ValidateVolume(driver, content, nil, map[string]string{key: value}); err == nil {
			break
		}
	}
	return err
}

// storageVariants splits the keys of an object by driver. An empty value is valid for exactly the keys that a driver has.
func storageVariants(object string, validate func(driver, key, value string) error) (variants []variant) {
	for _, driver := range storageDrivers {
		gaps := storage.Gaps()[object]
		maps.DeleteFunc(gaps, func(key string, _ support.Gap) bool { return validate(driver, key, "") != nil })
		variants = append(variants, variant{driver, gaps, func(key, value string) error { return validate(driver, key, value) }})
	}
	return variants
}

func withPoolTraits(keys []keyDoc) []keyDoc {
	keys = slices.Clone(keys)
	for i, k := range keys {
		if slices.ContainsFunc(storageDrivers, func(driver string) bool { return storage.MemberSpecific(driver, k.name) }) {
			keys[i].description += ". Member-specific"
		}
		if slices.ContainsFunc(storageDrivers, func(driver string) bool { return !storage.Changeable(driver, k.name, "", "x") }) {
			keys[i].description += ". Immutable"
		}
	}
	return keys
}

func networkVariants(belongs func(network.Traits) bool) (variants []variant) {
	for _, kind := range network.Types() {
		if !belongs(network.TraitsOf(kind)) {
			continue
		}
		variants = append(variants, variant{kind, network.Gaps(kind), func(key, value string) error {
			values := map[string]string{key: value}
			if network.TraitsOf(kind).NeedsParent && key != "parent" {
				values["parent"] = "eth0"
			}
			_, err := network.Validate(kind, "net0", values, nil)
			return err
		}})
	}
	return variants
}

func withNetworkTraits(keys []keyDoc) []keyDoc {
	keys = slices.Clone(keys)
	for i, k := range keys {
		if network.MemberSpecific("", k.name) {
			keys[i].description += ". Member-specific"
		}
	}
	return keys
}
