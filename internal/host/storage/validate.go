package storage

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/keys"
)

// remoteDrivers lists the drivers of Incus that are not supported.
var remoteDrivers = []string{"ceph", "cephfs", "cephobject", "linstor", "lvmcluster", "truenas"}

const volumePrefix = "volume."

// findPoolKey looks up an option of a driver's pools.
func findPoolKey(driver, name string) (keys.Key, bool) {
	if strings.HasPrefix(name, "user.") && len(name) > len("user.") {
		return keys.New(name, keys.String, "", ""), true
	}
	if option, ok := strings.CutPrefix(name, volumePrefix); ok {
		k, group, ok := lookUpVolumeKey(option)
		k.IsImmutable = false // a change affects only new volumes
		return k, ok && group.isAcceptedBy(driver)
	}
	return PoolKeys(driver).Find(name)
}

// findVolumeKey looks up an option of a driver's volumes.
func findVolumeKey(driver, contentType, name string) (keys.Key, bool) {
	if strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "volatile.") {
		return keys.New(name, keys.String, "", ""), true
	}
	k, group, ok := lookUpVolumeKey(name)
	return k, ok && group.isAcceptedBy(driver) && group.hasContent(contentType)
}

// lookUpVolumeKey looks up an option among those of all volumes.
func lookUpVolumeKey(name string) (keys.Key, keyGroup, bool) {
	for _, group := range volumeKeys {
		if k, ok := group.Find(name); ok {
			return k, group, true
		}
	}
	return keys.Key{}, keyGroup{}, false
}

// sameValue reports whether two values of a key have the same canonical form, as "1GB" and "1000MB" do.
func sameValue(k keys.Key, a, b string) bool {
	if a == b || a == "" || b == "" {
		return a == b
	}
	x, errA := k.Parse(a)
	y, errB := k.Parse(b)
	return errA == nil && errB == nil && x == y
}

// ValidatePool checks a pool's configuration against its driver's schema, without inspecting the host, and returns it
// without empty values. before is the current configuration, or nil for a new pool; unchanged values are not checked.
// It fails with api.ConfigInvalid.
func ValidatePool(driver string, before, config map[string]string) (map[string]string, error) {
	if _, ok := poolKeys[driver]; !ok || driver == "" {
		return nil, api.Errorf(api.ConfigInvalid, "Invalid storage driver %q; use one of %s", driver, strings.Join(driverNames, ", "))
	}
	return validate(before, config, func(name string) (keys.Key, bool) { return findPoolKey(driver, name) })
}

// ValidateVolume is ValidatePool for a volume. It also refuses changes of immutable keys.
func ValidateVolume(driver, contentType string, before, config map[string]string) (map[string]string, error) {
	if contentType != api.VolumeFilesystem && contentType != api.VolumeBlock {
		return nil, api.Errorf(api.ConfigInvalid, "Invalid content type %q; use %s or %s", contentType, api.VolumeFilesystem, api.VolumeBlock)
	}
	find := func(name string) (keys.Key, bool) { return findVolumeKey(driver, contentType, name) }
	next, err := validate(before, config, find)
	if err != nil {
		return nil, err
	}
	if before != nil {
		if err := checkImmutable(contentType, before, next, find); err != nil {
			return nil, err
		}
	}
	hasBoth := func(config map[string]string) bool {
		return isOn(config, "security.shifted") && isOn(config, "security.unmapped")
	}
	if hasBoth(next) && !hasBoth(before) {
		return nil, api.Errorf(api.ConfigInvalid, "security.shifted and security.unmapped are mutually exclusive").
			WithHint("set one of them to false")
	}
	return next, nil
}

// checkImmutable refuses changes of immutable keys.
func checkImmutable(contentType string, before, next map[string]string, find func(string) (keys.Key, bool)) error {
	for _, name := range slices.Sorted(maps.Keys(collect.Merge(before, next))) {
		k, ok := find(name)
		immutable := k.IsImmutable || name == "zfs.blocksize" && contentType == api.VolumeBlock
		if ok && immutable && !sameValue(k, before[name], next[name]) {
			return api.Errorf(api.ConfigInvalid, "Option %q of a volume cannot be changed", name).
				WithHint("it is set at creation; create a new volume")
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
	out := collect.Merge(config, nil)
	maps.DeleteFunc(out, func(name, _ string) bool {
		_, group, known := lookUpVolumeKey(name)
		return known && (group.driver != "" && group.driver != driver || !group.hasContent(contentType))
	})
	return out
}

// ForeignVolumeKeys lists the keys of volumes that only other drivers have.
func ForeignVolumeKeys(driver string) (names []string) {
	for _, group := range volumeKeys {
		if group.driver != "" && group.driver != driver {
			for _, k := range group.Table {
				names = append(names, k.Name)
			}
		}
	}
	return names
}

func validate(before, config map[string]string, find func(string) (keys.Key, bool)) (map[string]string, error) {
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
			return nil, api.Errorf(api.ConfigInvalid, "Invalid option %q", name).
				WithHint("see docs/reference/configuration.md for the options of each driver; your own begin with user.")
		}
		if _, err := k.Check(value, keys.ForStorage); err != nil {
			return nil, api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", name, err)
		}
	}
	return out, nil
}

// MemberSpecific reports whether a key of a pool has a value per member.
func MemberSpecific(driver, name string) bool {
	k, ok := findPoolKey(driver, name)
	return ok && k.Scope == keys.Local
}

// Changeable reports whether a key of an existing pool may change from now to next. Another spelling of the same value
// is always allowed.
func Changeable(driver, name, now, next string) bool {
	k, ok := findPoolKey(driver, name)
	return !ok || !k.IsImmutable || sameValue(k, now, next)
}

// MemberKeys lists the member-specific keys of a driver's pools that users can set.
func MemberKeys(driver string) []string {
	var names []string
	for _, k := range PoolKeys(driver) {
		if k.Scope == keys.Local && !strings.HasPrefix(k.Name, "volatile.") {
			names = append(names, k.Name)
		}
	}
	return names
}
