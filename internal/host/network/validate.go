package network

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// Keys returns the options of a network type.
func Keys(kind string) keys.Table { return slices.Clone(types[kind].keys) }

// Warnings returns the warnings about a change of a network.
func Warnings(kind string, before, after map[string]string) []string {
	return support.Warnings(Normalize(kind, before), Normalize(kind, after), "", types[kind].keys.GapOf)
}

// refused maps the options of unsupported features to the reason.
var refused = map[string]string{
	"tunnel.":     "tunnels are not supported; bridge.mode=overlay connects the members of a cluster",
	"bgp.peers.":  "BGP is not supported",
	"fan.":        "fan networking is not supported",
	"vlan.tagged": "VLAN filtering is not supported, so containers would not be confined to these VLANs",
}

// Refused returns why options are refused, by the prefix of their names.
func Refused() map[string]string { return maps.Clone(refused) }

// ValidateName rejects reserved names, and names that the type cannot use. It fails with api.NameInvalid.
func ValidateName(kind, name string) error {
	if name == "none" {
		return api.Errorf(api.NameInvalid, "Invalid network name: %q is reserved", name).WithHint("choose another name")
	}
	return driverFor(kind).validateName(name)
}

func checkInterfaceName(name string) error {
	if name == "" || name == "." || name == ".." || len(name) > 15 || strings.ContainsAny(name, "/: \t\r\n\x00") {
		return fmt.Errorf("%q is not a valid interface name", name)
	}
	return nil
}

// Validate checks the configuration of the network called name against the schema of its type, without inspecting the
// host. It returns the values as they were given, without empty ones. stored is the current configuration. Unchanged
// values are not checked, since an earlier version may have accepted them, and the network works with them. Validate
// fails with api.ConfigInvalid, or with api.DriverUnavailable for a type that Incus has and this daemon has not.
func Validate(kind, name string, config, stored map[string]string) (map[string]string, error) {
	t, ok := types[kind]
	switch {
	case kind == "ovn":
		return nil, api.Errorf(api.DriverUnavailable, "Network type %q isn't available: OVN is not supported by this daemon", kind).
			WithHint("use one of %s", strings.Join(Types(), ", "))
	case !ok:
		return nil, api.Errorf(api.ConfigInvalid, "Invalid network type %q; use one of %s", kind, strings.Join(Types(), ", "))
	}
	out := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		value := config[key]
		if value != "" {
			out[key] = value
		}
		if strings.HasPrefix(key, "user.") || value != "" && value == stored[key] {
			continue
		}
		k, ok := t.keys.Find(key)
		switch {
		case !ok && (value != "" || stored[key] == ""):
			return nil, unknown(name, key)
		case value == "":
			continue
		}
		if _, err := k.Check(value, keys.ForNetwork); err != nil {
			return nil, api.Errorf(api.ConfigInvalid, "Invalid value for network %q option %q: %v", name, key, err)
		}
	}
	return out, t.driver.validate(out, stored)
}

// Normalize returns a configuration with each value in its canonical form, such as "true" for "Yes" and lower-case
// addresses. Invalid values are kept.
func Normalize(kind string, config map[string]string) map[string]string {
	out := maps.Clone(config)
	for key, value := range config {
		if k, ok := types[kind].keys.Find(key); ok && value != "" {
			if canonical, err := k.Parse(value); err == nil {
				out[key] = canonical
			}
		}
	}
	return out
}

func unknown(name, key string) error {
	for prefix, why := range refused {
		if strings.HasPrefix(key, prefix) {
			return api.Errorf(api.ConfigInvalid, "Cannot set option %q of network %q: %s", key, name, why).
				WithHint("omit the option; docs/reference/unsupported.md lists the unsupported ones")
		}
	}
	return api.Errorf(api.ConfigInvalid, "Invalid option for network %q option %q", name, key).
		WithHint("docs/reference/configuration.md lists the options of each type; custom keys must start with user.")
}

// MemberSpecific reports whether each member has a value of its own for a key of a network.
func MemberSpecific(_, key string) bool {
	for _, t := range types {
		if k, _ := t.keys.Find(key); k.Scope == keys.Local {
			return true
		}
	}
	return strings.HasPrefix(key, "tunnel.") && (strings.HasSuffix(key, ".interface") || strings.HasSuffix(key, ".local"))
}
