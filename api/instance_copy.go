package api

import (
	"crypto/sha256"
	"fmt"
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
