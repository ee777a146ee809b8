package schema

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
)

var allowOrBlock = oneOf("allow", "block")

// projectKeys has the keys of projects. A key that ends with a dot stands for all keys that begin with it.
var projectKeys = with(
	working(rules{
		"features.images":          boolean,
		"features.networks":        boolean,
		"features.profiles":        boolean,
		"features.storage.volumes": boolean,

		"limits.containers": count,
		"limits.cpu":        count,
		"limits.disk":       size,
		"limits.disk.pool.": size,
		"limits.instances":  count,
		"limits.memory":     size,
		"limits.networks":   count,
		"limits.processes":  count,

		"restricted":                           boolean,
		"restricted.backups":                   allowOrBlock,
		"restricted.cluster.groups":            listOf(name),
		"restricted.cluster.target":            allowOrBlock,
		"restricted.containers.interception":   oneOf("allow", "block", "full"),
		"restricted.containers.lowlevel":       allowOrBlock,
		"restricted.containers.nesting":        allowOrBlock,
		"restricted.containers.privilege":      oneOf("allow", "unprivileged", "isolated"),
		"restricted.devices.disk":              oneOf("allow", "block", "managed"),
		"restricted.devices.disk.paths":        listOf(absolutePath),
		"restricted.devices.gpu":               allowOrBlock,
		"restricted.devices.infiniband":        allowOrBlock,
		"restricted.devices.nic":               oneOf("allow", "block", "managed"),
		"restricted.devices.pci":               allowOrBlock,
		"restricted.devices.proxy":             allowOrBlock,
		"restricted.devices.unix-block":        allowOrBlock,
		"restricted.devices.unix-char":         allowOrBlock,
		"restricted.devices.unix-hotplug":      allowOrBlock,
		"restricted.devices.usb":               allowOrBlock,
		"restricted.idmap.gid":                 listOf(idRange),
		"restricted.idmap.uid":                 listOf(idRange),
		"restricted.images.servers":            listOf(anything),
		"restricted.networks.subnets":          either(oneOf("block"), listOf(uplinkSubnet)),
		"restricted.networks.access":           listOf(anything),
		"restricted.replication.interval":      replicationInterval,
		"restricted.snapshots":                 allowOrBlock,
		"restricted.storage-pools.access":      listOf(anything),
		"restricted.virtual-machines.lowlevel": allowOrBlock,

		"backups.compression_algorithm": server("backups.compression_algorithm"),
		"images.default_architecture":   server("images.default_architecture"),
		"images.auto_update_cached":     server("images.auto_update_cached"),
		"images.auto_update_interval":   server("images.auto_update_interval"),
		"images.compression_algorithm":  server("images.compression_algorithm"),
		"images.remote_cache_expiry":    server("images.remote_cache_expiry"),
		"network.hwaddr_pattern":        server("network.hwaddr_pattern"),
		"user.":                         anything,
	}),
	limited(support.NoVMs, rules{
		"limits.virtual-machines":             count,
		"restricted.virtual-machines.nesting": allowOrBlock,
	}),
	limited(support.NoOVN, rules{
		"restricted.networks.integrations": listOf(anything),
		"restricted.networks.uplinks":      listOf(anything),
	}),
	ignored("network zones are not supported", rules{
		"features.networks.zones":   boolean,
		"restricted.networks.zones": listOf(anything),
	}),
	ignored("storage buckets are not supported", rules{
		"features.storage.buckets": boolean,
	}),
)

// find returns the rule of a key. If the key has no rule of its own, that is the rule of the longest beginning with a
// dot.
func find[T any](keys map[string]T, key string) (none T, ok bool) {
	if r, ok := keys[key]; ok && !strings.HasSuffix(key, ".") {
		return r, true
	}
	for end := strings.LastIndexByte(key, '.'); end > 0; end = strings.LastIndexByte(key[:end], '.') {
		if r, ok := keys[key[:end+1]]; ok && end+1 < len(key) {
			return r, true
		}
	}
	return none, false
}

// changed lists the keys that have another value in after than in before, in order. It leaves out keys that are unset.
// But it has those that are unset and never were set, because their names may be typing errors.
func changed(before, after map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(after)), func(key string) bool {
		value, had := before[key]
		return had && (after[key] == "" || after[key] == value)
	})
}

// CheckProject checks what a change does to the configuration of a project. It fails with api.ConfigInvalid.
func CheckProject(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		judge, ok := find(projectKeys, key)
		if !ok {
			return api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q", key).
				WithHint("docs/reference/configuration.md lists the keys; custom keys must start with user.")
		}
		if err := judge.of(after[key]); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q value: %v", key, err).
				WithHint("docs/reference/configuration.md lists the keys and their values")
		}
	}
	return nil
}
