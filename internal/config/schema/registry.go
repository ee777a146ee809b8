package schema

import (
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
)

const (
	// RegistryPrefix begins the keys with a project's credentials for OCI registries.
	RegistryPrefix = "images.registry."
	// hiddenPassword is what clients read instead of a password.
	hiddenPassword = "true"
)

// registryKey has the groups name and field.
var registryKey = regexp.MustCompile(`^images\.registry\.([\w-]{1,64})\.(server|username|password)$`)

// A Registry has the keys images.registry.NAME.* of a project.
type Registry struct {
	Server, Username string
	Password         api.Secret
}

// Registries returns the registries in a project's configuration, by name.
func Registries(config map[string]string) (all []Registry) {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if prefix, ok := strings.CutSuffix(key, ".server"); ok && strings.HasPrefix(key, RegistryPrefix) {
			password := strings.TrimRight(config[prefix+".password"], "\r\n") // one that was read from a file has a line break
			all = append(all, Registry{Server: config[key], Username: config[prefix+".username"], Password: api.Secret(password)})
		}
	}
	return all
}

func isRegistryPassword(key string) bool {
	return strings.HasPrefix(key, RegistryPrefix) && strings.HasSuffix(key, ".password")
}

// HidePasswords returns a project's configuration as clients read it.
func HidePasswords(config map[string]string) map[string]string {
	shown := maps.Clone(config)
	for key := range shown {
		if isRegistryPassword(key) {
			shown[key] = hiddenPassword
		}
	}
	return shown
}

// KeepPasswords returns the configuration that a client has written, with the stored passwords in place of the hidden ones.
func KeepPasswords(stored, written map[string]string) map[string]string {
	config := maps.Clone(written)
	for key, value := range config {
		if isRegistryPassword(key) && value == hiddenPassword && stored[key] != "" {
			config[key] = stored[key]
		}
	}
	return config
}

// checkRegistryKey checks a key that begins with RegistryPrefix. Its errors omit the value, which may contain a password.
func checkRegistryKey(key, value string) error {
	parts := registryKey.FindStringSubmatch(key)
	if parts == nil {
		return api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q", key).
			WithHint("use %sNAME.server, .username and .password, with letters, digits, dashes and underscores in NAME", RegistryPrefix)
	}
	invalid := api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q value", key)
	switch field := parts[2]; {
	case field == "server" && value != "" && !isRegistryURL(value):
		return invalid.WithHint("use https://HOST[:PORT][/PATH], without credentials")
	case field == "password" && value == hiddenPassword:
		return invalid.WithHint("%q stands for a hidden password, but this key has none; set the password itself", hiddenPassword)
	}
	return nil
}

func isRegistryURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && !strings.ContainsAny(text, "@?#") && u.Path == strings.ToLower(u.Path)
}
