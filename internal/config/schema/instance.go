package schema

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/schedule"
)

// CheckProfile checks what a change does to the configuration of a profile. It fails with api.ConfigInvalid.
func CheckProfile(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		switch {
		case strings.HasPrefix(key, "volatile."):
			return api.Errorf(api.ConfigInvalid, "Volatile keys can only be set on instances")
		case strings.HasPrefix(key, "image."):
			return api.Errorf(api.ConfigInvalid, "Image keys can only be set on instances")
		}
	}
	return checkKeys(before, after)
}

func checkKeys(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		k, ok := instanceKeys.Find(key)
		if name, volatile := strings.CutPrefix(key, "volatile."); volatile {
			k, ok = findVolatile(name)
		}
		switch {
		case strings.HasPrefix(key, "image."):
			continue
		case !ok && strings.HasPrefix(key, "security.acls"):
			return api.Errorf(api.ConfigInvalid, "Unknown configuration key: %s", key).
				WithHint("this is a key of NICs and networks; use: incus config device override INSTANCE eth0 %s=VALUE", key)
		case !ok:
			return api.Errorf(api.ConfigInvalid, "Unknown configuration key: %s", key).WithHint("%s", unknownKeyHint(InstanceKeys(), key))
		}
		if _, err := k.Check(after[key], keys.ForInstance); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value for configuration key %q: %v", key, err).
				WithHint("%s", valueHint(err, "correct the value, or set an empty value to unset the key"))
		}
	}
	return CheckCredentials(before, after)
}

// CheckCredentials refuses a change that gives a systemd credential both a text and a binary value. It fails with
// api.ConfigInvalid.
func CheckCredentials(before, after map[string]string) error {
	for _, text := range slices.Sorted(maps.Keys(after)) {
		name, ok := strings.CutPrefix(text, "systemd.credential.")
		binary := "systemd.credential-binary." + name
		hasBoth := func(config map[string]string) bool { return config[text] != "" && config[binary] != "" }
		if ok && hasBoth(after) && !hasBoth(before) {
			return api.Errorf(api.ConfigInvalid, "Mutually exclusive keys %s and %s are set", text, binary).
				WithHint("a credential has one value; unset one of the keys, on the instance or its profile")
		}
	}
	return nil
}

// CheckInstance checks what a change does to the configuration of an instance. Unlike a profile, an instance also has
// keys that the server sets: volatile.* and image.*. CheckInstance fails with api.ConfigInvalid.
func CheckInstance(before, after map[string]string) error {
	if cpus := after["limits.cpu"]; cpus != before["limits.cpu"] && isTopology(cpus) {
		return api.Errorf(api.ConfigInvalid, "CPU topology syntax for limits.cpu is only supported for virtual machines").
			WithHint("specify a CPU count, such as 2, or a CPU set, such as 0-3")
	}
	return checkKeys(before, after)
}

// isTopology reports whether a value of limits.cpu describes sockets, cores and threads.
func isTopology(value string) bool { return strings.Contains(value, "=") }

// CheckSnapshots checks what a change does to the snapshot keys of a storage volume, which have the same values as
// those of an instance. A pool has defaults for its volumes under the same keys with a prefix. CheckSnapshots fails
// with api.ConfigInvalid.
func CheckSnapshots(prefix string, before, after map[string]string) error {
	for _, key := range changed(before, after) {
		option, ok := strings.CutPrefix(key, prefix)
		k, known := instanceKeys.Find(option)
		if !ok || !known || !strings.HasPrefix(option, "snapshots.") {
			continue
		}
		_, err := k.Check(after[key], keys.ForInstance)
		if parsed, _ := schedule.ParseSchedule(after[key], ""); option == "snapshots.schedule" && parsed.Startup {
			err = errors.New("@startup applies only to instances")
		}
		if err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", key, err).
				WithHint("correct the value, or set an empty value to unset the key")
		}
	}
	return nil
}

// InstanceKeys returns the sorted keys of instances and profiles that can take effect. A name that ends with ".*" stands for all
// keys with that prefix.
func InstanceKeys() keys.Table {
	return slices.Concat(workingInstanceKeys, BackupKeys, healthKeys).Sorted()
}
