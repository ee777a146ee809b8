package docs

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/schema"
	"incusd/internal/host/network"
	"incusd/internal/host/storage"
)

// memberKeys describes the keys of members, which the replicated store validates.
var memberKeys = keys.Table{
	keys.New("cluster.mesh_endpoint", keys.String, "",
		"Public IP address or DNS name, with an optional UDP port, that a router forwards to the member's end of the [mesh](mesh.md)"),
	keys.New("cluster.mesh_port", keys.Between(1, 65535), "", "UDP port on which the member's end of the mesh listens; by default that of its cluster address"),
	keys.New("scheduler.instance", keys.OneOf("all", "group", "manual"), "all",
		"Which new instances may be placed on the member: any, those that target it or one of its groups, or only those that target it"),
}

// keySections returns the sections of the reference, each with its schemas.
func keySections() []section {
	tables := schema.Tables()
	checked := func(check func(before, after map[string]string) error) func(key, value string) error {
		return func(key, value string) error { return check(nil, map[string]string{key: value}) }
	}
	return []section{
		{
			heading: "## Project",
			intro: "Set with ´incus project set NAME KEY=VALUE´. The ´features.*´ keys can change only while the project is empty, and their\n" +
				"defaults are those of a new project. The ´restricted.*´ keys apply only with ´restricted=true´.",
			variants: []variant{{keys: tables["project"], validate: checked(schema.CheckProject)}},
		},
		{
			heading: "## Instance and profile",
			intro: "Set with ´incus config set NAME KEY=VALUE´ or ´incus profile set NAME KEY=VALUE´. Resource limits, credentials and kernel modules change\n" +
				"while the container runs; most other keys apply from the next start. An instance also has ´image.*´, the\n" +
				"properties of its image, and ´volatile.*´, which the daemon maintains.",
			variants: []variant{{keys: tables["instance, profile"], validate: checked(schema.CheckProfile)}},
		},
		{
			heading: "## Devices",
			intro: "Add with ´incus config device add INSTANCE NAME TYPE KEY=VALUE´. Every device accepts ´user.*´. A device of type ´none´ has\n" +
				"no options, and masks a profile's device of the same name. These types are accepted with a warning, and\n" +
				"[prevent containers from starting](unsupported.md): " + strings.Join(unsupportedDevices(tables), ", ") + ".",
		},
		{
			heading: "### Disk",
			intro:   "The root disk has ´path=/´ and ´pool´. Any other disk has ´source´ and ´path´.",
			variants: []variant{deviceVariant("disk", tables["device disk"],
				api.ConfigMap{"type": "disk", "path": "/mnt", "source": "/srv"}, api.ConfigMap{"type": "disk", "path": "/", "pool": "default"})},
		},
		{
			heading: "### NIC",
			intro: "A NIC has either ´network´, or ´nictype´ and, unless that is ´p2p´, ´parent´. A NIC on a managed network has the options of\n" +
				"the matching type, which is ´bridged´ for a bridge.",
			column: "NIC types", variants: nicVariants(tables),
		},
		{
			heading: "### unix-char and unix-block",
			intro:   "A device needs ´source´ or ´path´.",
			column:  "Types", variants: []variant{unixVariant("unix-block", tables), unixVariant("unix-char", tables)},
		},
		{
			heading: "### Proxy",
			intro:   "A device needs ´listen´ and ´connect´; see [Publish ports](../how-to/ports.md).",
			variants: []variant{deviceVariant("proxy", tables["device proxy"],
				api.ConfigMap{"type": "proxy", "listen": "unix:/run/x", "connect": "tcp:127.0.0.1:80"},
				api.ConfigMap{"type": "proxy", "listen": "tcp:0.0.0.0:80", "connect": "tcp:0.0.0.0:80"})},
		},
		{
			heading: "## Storage pool",
			intro: "Set with ´incus storage set POOL KEY=VALUE´, and member-specific keys with ´--target MEMBER´. ´volume.KEY´ is the default\n" +
				"of [´KEY´](#storage-volume) for new volumes. ´user.*´ is free-form.",
			column: "Drivers", variants: storageVariants(storage.PoolKeys, validatePool),
		},
		{
			heading: "## Storage volume",
			intro:   "Set with ´incus storage volume set POOL VOLUME KEY=VALUE´. The pool's ´volume.KEY´ overrides a default. ´user.*´ is free-form.",
			column:  "Drivers", variants: storageVariants(storage.VolumeKeys, validateVolume),
		},
		{
			heading:  "## Bridge network",
			intro:    "Set with ´incus network set NAME KEY=VALUE´, and member-specific keys with ´--target MEMBER´. ´user.*´ is free-form.",
			variants: networkVariants(func(t network.Traits) bool { return t.OwnsBridge }),
		},
		{
			heading: "## Macvlan, physical and SR-IOV networks",
			intro:   "These networks use an existing host interface. Containers cannot attach to an ´sriov´ network. ´user.*´ is free-form.",
			column:  "Types", variants: networkVariants(func(t network.Traits) bool { return !t.OwnsBridge }),
		},
		{
			heading: "## Backup repository",
			intro:   "Set with ´incus backup repo set NAME KEY=VALUE´.",
			variants: []variant{{keys: schema.RepositoryKeys, validate: func(key, value string) error {
				return schema.CheckRepository(map[string]string{key: value})
			}}},
		},
		{
			heading:  "## Cluster member",
			intro:    "Set with ´incus cluster set MEMBER KEY=VALUE´. ´user.*´ is free-form.",
			variants: []variant{{keys: memberKeys}},
		},
		{
			heading:  "## Cluster group",
			intro:    "Set with ´incus cluster group set GROUP KEY=VALUE´. ´user.*´ is free-form.",
			variants: []variant{{keys: tables["cluster group"]}},
		},
	}
}

func unsupportedDevices(tables map[string]keys.Table) (kinds []string) {
	for _, object := range slices.Sorted(maps.Keys(tables)) {
		if kind, ok := strings.CutPrefix(object, "device "); ok && !works(tables[object].GapOf("type")) {
			kinds = append(kinds, code(kind))
		}
	}
	return kinds
}

// deviceVariant accepts an option that is valid on one of the given devices.
func deviceVariant(name string, options keys.Table, devices ...api.ConfigMap) variant {
	options = slices.DeleteFunc(options.Sorted(), func(k keys.Key) bool { return k.Name == "type" })
	return variant{name, options, func(key, value string) (err error) {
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

func unixVariant(kind string, tables map[string]keys.Table) variant {
	return deviceVariant(kind, tables["device "+kind], api.ConfigMap{"type": kind, "path": "/dev/x", "major": "1", "minor": "1"})
}

func nicVariants(tables map[string]keys.Table) (variants []variant) {
	for _, object := range slices.Sorted(maps.Keys(tables)) {
		if kind, ok := strings.CutPrefix(object, "device nic, "); ok {
			options := slices.Concat(tables["device nic"], tables[object])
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

func storageVariants(keysOf func(driver string) keys.Table, validate func(driver, key, value string) error) (variants []variant) {
	for _, driver := range storageDrivers {
		variants = append(variants, variant{driver, keysOf(driver), func(key, value string) error { return validate(driver, key, value) }})
	}
	return variants
}

func networkVariants(belongs func(network.Traits) bool) (variants []variant) {
	for _, kind := range network.Types() {
		if !belongs(network.TraitsOf(kind)) {
			continue
		}
		variants = append(variants, variant{kind, network.Keys(kind), func(key, value string) error {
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
