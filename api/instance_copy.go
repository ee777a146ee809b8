package api

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// VolumeOfCopy returns the name that a custom volume gets in a copy of its instance: COPY-VOLUME. If that is too long, it is
// truncated, and ends with a hash.
func VolumeOfCopy(instance, volume string) string {
	name := instance + "-" + volume
	if len(name) <= MaxName {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	suffix := fmt.Sprintf("-%x", sum[:4])
	return strings.ToValidUTF8(name[:MaxName-len(suffix)], "") + suffix
}

// IsSafeguardKey reports whether a key of an instance protects it, or says how it is snapshotted, backed up or replicated. Restores
// and refreshes keep these keys. BackupsBefore is none of them, because it names a program in the instance's files.
func IsSafeguardKey(key string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(key, prefix) }
	return key != BackupsBefore && slices.ContainsFunc([]string{"security.protection.", "snapshots.", "backups.", "replication."}, hasPrefix)
}

// IsSafeguardOption is IsSafeguardKey for the options of a NIC: its ACLs with their defaults, its address filters and its isolation.
func IsSafeguardOption(key string) bool {
	filters := []string{"security.mac_filtering", "security.ipv4_filtering", "security.ipv6_filtering", "security.port_isolation"}
	return strings.HasPrefix(key, "security.acls") || slices.Contains(filters, key)
}
