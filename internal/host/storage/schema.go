package storage

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
)

// driverNames lists the supported drivers, in the order in which they are offered.
var driverNames = []string{"btrfs", "dir", "lvm", "zfs"}

// remoteDrivers lists the drivers of Incus that are not supported.
var remoteDrivers = []string{"ceph", "cephfs", "cephobject", "linstor", "lvmcluster", "truenas"}

// A key is one option of a pool or volume.
type key struct {
	name      string
	rule      rule
	perMember bool   // member-specific
	fixed     bool   // immutable after creation
	driver    string // restricts a volume key to one driver
	storedBy  string // a second driver that accepts the volume key, without effect
	content   string // restricts a volume key to one content type
	initial   bool   // applied only when a volume is created
	gap       support.Gap
}

// poolKeys has the options of all pools under "", and those of each driver's pools.
var poolKeys = map[string][]key{
	"": {
		{name: "source", rule: text, perMember: true, fixed: true},
		{name: "source.wipe", rule: boolean, perMember: true, fixed: true, gap: onlyDisks},
		{name: "volatile.initial_source", rule: text, perMember: true},
		{name: "rsync.bwlimit", rule: text, gap: noRsync},
		{name: "rsync.compression", rule: boolean, gap: noRsync},
	},
	"dir": {},
	"btrfs": {
		{name: "size", rule: size, perMember: true, gap: onlyLoop},
		{name: "btrfs.mount_options", rule: text, gap: ownBtrfs},
		{name: "btrfs.create_options", rule: text, fixed: true, gap: ownBtrfs},
	},
	"lvm": {
		{name: "size", rule: size, perMember: true, gap: onlyLoop},
		{name: "lvm.vg_name", rule: text, perMember: true, fixed: true},
		{name: "lvm.thinpool_name", rule: text, perMember: true, fixed: true, gap: onlyThin},
		{name: "lvm.vg.force_reuse", rule: boolean, perMember: true, fixed: true, gap: existingGroup},
		{name: "lvm.use_thinpool", rule: boolean, fixed: true},
		{name: "lvm.thinpool_metadata_size", rule: size, fixed: true, gap: onlyThin},
		{name: "lvm.metadata_size", rule: size, fixed: true, gap: newGroup},
		{name: "block.type", rule: oneOf("raw", "qcow2"), gap: noLVMCluster},
	},
	"zfs": {
		{name: "size", rule: size, perMember: true, gap: onlyLoop},
		{name: "zfs.pool_name", rule: text, perMember: true, fixed: true},
		{name: "zfs.clone_copy", rule: oneOf("true", "false", "rebase")},
		{name: "zfs.export", rule: boolean, gap: staysImported},
	},
}

// volumeKeys has the options of volumes. With volumePrefix they are options of pools, and defaults for new volumes.
var volumeKeys = []key{
	{name: "size", rule: size, gap: support.NoQuotas},
	{name: "snapshots.expiry", rule: text},
	{name: "snapshots.expiry.manual", rule: text},
	{name: "snapshots.schedule", rule: text},
	{name: "snapshots.pattern", rule: text},
	{name: "security.shared", rule: boolean, content: api.VolumeBlock, gap: support.NoVMs},
	{name: "security.shifted", rule: boolean, content: api.VolumeFilesystem},
	{name: "security.unmapped", rule: boolean, content: api.VolumeFilesystem},
	{name: "initial.uid", rule: number, content: api.VolumeFilesystem, initial: true},
	{name: "initial.gid", rule: number, content: api.VolumeFilesystem, initial: true},
	{name: "initial.mode", rule: mode, content: api.VolumeFilesystem, initial: true},
	{name: "dependent", rule: boolean, gap: noDependents},
	{name: compressionKey, rule: compression, driver: "btrfs"},
	{name: "block.filesystem", rule: oneOf("btrfs", "ext4", "xfs"), driver: "lvm", storedBy: "zfs", content: api.VolumeFilesystem, fixed: true, gap: noBlockMode},
	{name: "block.mount_options", rule: text, driver: "lvm", storedBy: "zfs", content: api.VolumeFilesystem, gap: noBlockMode},
	{name: "block.create_options", rule: text, driver: "lvm", storedBy: "zfs", content: api.VolumeFilesystem, gap: noMkfsOptions},
	{name: "block.type", rule: oneOf("raw", "qcow2"), driver: "lvm", gap: noLVMCluster},
	{name: "lvmcluster.remove_snapshots", rule: boolean, driver: "lvm", gap: noLVMCluster},
	{name: "lvm.stripes", rule: number, driver: "lvm", fixed: true, gap: thinStripes},
	{name: "lvm.stripes.size", rule: size, driver: "lvm", fixed: true, gap: thinStripes},
	{name: "zfs.blocksize", rule: blocksize, driver: "zfs"},
	{name: "zfs.block_mode", rule: onlyFalse, driver: "zfs", content: api.VolumeFilesystem},
	{name: "zfs.delegate", rule: boolean, driver: "zfs", content: api.VolumeFilesystem, gap: noDelegation},
	{name: "zfs.remove_snapshots", rule: boolean, driver: "zfs", gap: keepsSnapshots},
	{name: "zfs.reserve_space", rule: boolean, driver: "zfs"},
	{name: "zfs.use_refquota", rule: boolean, driver: "zfs", content: api.VolumeFilesystem},
}

const volumePrefix = "volume."

// refusedVolumeKeys has the reasons why documented volume keys of Incus cannot be set.
var refusedVolumeKeys = map[string]string{"security.size": `it would not limit the volume, whose quota is the option "size"`}

// RefusedVolumeKeys returns why volume keys are refused, by name.
func RefusedVolumeKeys() map[string]string { return maps.Clone(refusedVolumeKeys) }

// acceptedBy reports whether the volumes of a driver can have the key.
func (k key) acceptedBy(driver string) bool {
	return k.driver == "" || k.driver == driver || k.storedBy == driver
}

// findPoolKey looks up an option of a driver's pools.
func findPoolKey(driver, name string) (key, bool) {
	if strings.HasPrefix(name, "user.") && len(name) > len("user.") {
		return key{name: name, rule: anything}, true
	}
	if option, ok := strings.CutPrefix(name, volumePrefix); ok {
		k, ok := findKey(volumeKeys, option)
		k.fixed = false // a change affects only new volumes
		return k, ok && k.acceptedBy(driver)
	}
	return findKey(slices.Concat(poolKeys[""], poolKeys[driver]), name)
}

// findVolumeKey looks up an option of a driver's volumes.
func findVolumeKey(driver, contentType, name string) (key, bool) {
	if strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "volatile.") {
		return key{name: name, rule: anything}, true
	}
	k, ok := findKey(volumeKeys, name)
	return k, ok && k.acceptedBy(driver) && (k.content == "" || k.content == contentType)
}

func findKey(keys []key, name string) (key, bool) {
	i := slices.IndexFunc(keys, func(k key) bool { return k.name == name })
	if i < 0 {
		return key{}, false
	}
	return keys[i], true
}

// same reports whether two values are equal after normalization.
func (k key) same(a, b string) bool {
	if a == b || a == "" || b == "" {
		return a == b
	}
	x, err := k.rule(a)
	y, err2 := k.rule(b)
	return err == nil && err2 == nil && x == y
}

// ValidatePool checks a pool's configuration against its driver's schema, without inspecting the host, and returns it
// without empty values. before is the current configuration, or nil for a new pool; unchanged values are not checked.
// It fails with api.ConfigInvalid.
func ValidatePool(driver string, before, config map[string]string) (map[string]string, error) {
	if _, ok := poolKeys[driver]; !ok || driver == "" {
		return nil, api.Errorf(api.ConfigInvalid, "Invalid storage driver %q; use one of %s", driver, strings.Join(driverNames, ", "))
	}
	return validate(before, config, func(name string) (key, bool) { return findPoolKey(driver, name) })
}

// ValidateVolume is ValidatePool for a volume. It also refuses changes of immutable keys.
func ValidateVolume(driver, contentType string, before, config map[string]string) (map[string]string, error) {
	if contentType != api.VolumeFilesystem && contentType != api.VolumeBlock {
		return nil, api.Errorf(api.ConfigInvalid, "Invalid content type %q; use %s or %s", contentType, api.VolumeFilesystem, api.VolumeBlock)
	}
	find := func(name string) (key, bool) { return findVolumeKey(driver, contentType, name) }
	next, err := validate(before, config, find)
	if err != nil {
		return nil, err
	}
	if before != nil {
		if err := checkFixed(contentType, before, next, find); err != nil {
			return nil, err
		}
	}
	if isOn(next, "security.shifted") && isOn(next, "security.unmapped") && !(isOn(before, "security.shifted") && isOn(before, "security.unmapped")) {
		return nil, api.Errorf(api.ConfigInvalid, "security.shifted and security.unmapped are mutually exclusive").WithHint("set one of them to false")
	}
	return next, nil
}

// NormalizeBooleans spells the booleans of a pool's configuration as "true" and "false". Members that know only
// version 1 of the replicated commands accept no other spelling.
func NormalizeBooleans(driver string, config map[string]string) map[string]string {
	out := merged(config, nil)
	for name, value := range out {
		if _, ok := api.ParseBool(value); !ok {
			continue
		}
		if k, ok := findPoolKey(driver, name); ok {
			if meaning, err := k.rule(value); err == nil && (meaning == "true" || meaning == "false") {
				out[name] = meaning
			}
		}
	}
	return out
}

// checkFixed refuses changes of immutable keys.
func checkFixed(contentType string, before, next map[string]string, find func(string) (key, bool)) error {
	for _, name := range slices.Sorted(maps.Keys(merged(before, next))) {
		k, ok := find(name)
		fixed := k.fixed || name == "zfs.blocksize" && contentType == api.VolumeBlock
		if ok && fixed && !k.same(before[name], next[name]) {
			return api.Errorf(api.ConfigInvalid, "Option %q of a volume cannot be changed", name).WithHint("it is set at creation; create a new volume")
		}
	}
	return nil
}

// VolumeDefaults returns a pool's defaults for new volumes of a content type.
func VolumeDefaults(driver, contentType string, pool map[string]string) map[string]string {
	out := map[string]string{}
	for name, value := range pool {
		option, ok := strings.CutPrefix(name, volumePrefix)
		if !ok {
			continue
		}
		if _, ok := findVolumeKey(driver, contentType, option); ok {
			out[option] = value
		}
	}
	return out
}

// PortableConfig returns the keys of a volume's configuration without those that belong to other drivers.
func PortableConfig(driver, contentType string, config map[string]string) map[string]string {
	out := merged(config, nil)
	maps.DeleteFunc(out, func(name, _ string) bool {
		k, known := findKey(volumeKeys, name)
		return known && (k.driver != "" && k.driver != driver || k.content != "" && k.content != contentType)
	})
	return out
}

func validate(before, config map[string]string, find func(string) (key, bool)) (map[string]string, error) {
	out := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(config)) {
		value := config[name]
		if value != "" {
			out[name] = value
		}
		if now := before[name]; now != "" && (value == now || value == "") {
			continue // an unchanged value may stay, and any value may be unset
		}
		if why := refusedVolumeKeys[strings.TrimPrefix(name, volumePrefix)]; why != "" {
			return nil, api.Errorf(api.ConfigInvalid, "Cannot set option %q: %s", name, why).
				WithHint("omit the option; docs/reference/unsupported.md lists the unsupported ones")
		}
		k, ok := find(name)
		if !ok {
			return nil, api.Errorf(api.ConfigInvalid, "Invalid option %q", name).WithHint("see docs/reference/configuration.md for the options of each driver; your own begin with user.")
		}
		if value == "" {
			continue
		}
		if _, err := k.rule(value); err != nil {
			return nil, api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", name, err)
		}
	}
	return out, nil
}

// merged returns a copy of config with the keys of more.
func merged(config, more map[string]string) map[string]string {
	out := make(map[string]string, len(config)+len(more))
	maps.Copy(out, config)
	maps.Copy(out, more)
	return out
}

// MemberSpecific reports whether a key of a pool has a value per member.
func MemberSpecific(driver, name string) bool {
	k, ok := findPoolKey(driver, name)
	return ok && k.perMember && !strings.HasPrefix(name, volumePrefix)
}

// Changeable reports whether a key of an existing pool may change from now to next. Another spelling of the same value
// is always allowed.
func Changeable(driver, name, now, next string) bool {
	k, ok := findPoolKey(driver, name)
	return !ok || !k.fixed || k.same(now, next)
}

// MemberKeys lists the member-specific keys of a driver's pools that users can set.
func MemberKeys(driver string) []string {
	var names []string
	for _, k := range slices.Concat(poolKeys[""], poolKeys[driver]) {
		if k.perMember && !strings.HasPrefix(k.name, "volatile.") {
			names = append(names, k.name)
		}
	}
	return names
}
