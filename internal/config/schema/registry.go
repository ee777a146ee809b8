package schema

import (
	"crypto/x509"
	"encoding/pem"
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
var registryKey = regexp.MustCompile(`^images\.registry\.([\w-]{1,64})\.(server|username|password|certificate)$`)

// A Registry has the keys images.registry.NAME.* of a project.
type Registry struct {
	Server, Username string
	Password         api.Secret
	// Certificate, in PEM, is that of the server. Without it, the system's CAs verify the server.
	Certificate string
}

// HasCertificate reports whether a text in PEM is the registry's Certificate.
func (r Registry) HasCertificate(text string) bool {
	own, other := parseCertificate(r.Certificate), parseCertificate(text)
	return own != nil && own.Equal(other)
}

// parseCertificate returns nil unless the text begins with a certificate in PEM.
func parseCertificate(text string) *x509.Certificate {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil
	}
	certificate, _ := x509.ParseCertificate(block.Bytes)
	return certificate
}

// Registries returns the registries in a project's configuration, by name.
func Registries(config map[string]string) (all []Registry) {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if prefix, ok := strings.CutSuffix(key, ".server"); ok && strings.HasPrefix(key, RegistryPrefix) {
			password := strings.TrimRight(config[prefix+".password"], "\r\n") // one that was read from a file has a line break
			all = append(all, Registry{
				Server: config[key], Username: config[prefix+".username"], Password: api.Secret(password),
				Certificate: config[prefix+".certificate"],
			})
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
			WithHint("use %sNAME.server, .username, .password and .certificate, with letters, digits, dashes and underscores in NAME", RegistryPrefix)
	}
	invalid := api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q value", key)
	switch field := parts[2]; {
	case field == "server" && value != "" && !isRegistryURL(value):
		return invalid.WithHint("use https://HOST[:PORT][/PATH], without credentials")
	case field == "certificate" && value != "" && parseCertificate(value) == nil:
		return invalid.WithHint("use the registry's certificate in PEM format")
	case field == "password" && value == hiddenPassword:
		return invalid.WithHint("%q stands for a hidden password, but this key has none; set the password itself", hiddenPassword)
	}
	return nil
}

func isRegistryURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && !strings.ContainsAny(text, "@?#") && u.Path == strings.ToLower(u.Path)
}
