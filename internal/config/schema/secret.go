package schema

import (
	"regexp"
	"slices"

	"incusd/api"
	"incusd/internal/config"
)

// secretKeys have command lines, or URLs that work as credentials.
var secretKeys = []string{
	"oci.command", "oci.entrypoint", api.HealthcheckCommand, api.HealthcheckHTTP, api.BackupsBefore, RepositoryPingURL,
}

// secretPattern matches the namespaces with free-form values, also behind a prefix such as "volume.", and the names of credentials.
var secretPattern = regexp.MustCompile(
	`(^|\.)((environment|cloud-init|user|raw|volatile|smbios11)\.|systemd\.credential)|(password|secret|token|key)$`)

// MayBeSecret reports whether the value of a key or a device option, of any kind of object, may contain a secret.
func MayBeSecret(key string) bool {
	server, _ := config.Lookup(key)
	return server.IsSecret || slices.Contains(secretKeys, key) || secretPattern.MatchString(key)
}
