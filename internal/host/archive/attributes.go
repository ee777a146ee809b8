package archive

import (
	"encoding/base64"
	"net/url"
	"strings"
)

// The key of a PAX record cannot contain "=". An extended attribute with such a name is written as libarchive does it: the
// name is percent-encoded, and the value is in base64. GNU tar ignores the record.
const escapedAttribute = "LIBARCHIVE.xattr."

// escapeAttributes returns a copy of the records of a header that a tar can hold.
func escapeAttributes(records map[string]string) map[string]string {
	escaped := make(map[string]string, len(records))
	for key, value := range records {
		if name, ok := strings.CutPrefix(key, attribute); ok && strings.Contains(name, "=") {
			key = escapedAttribute + strings.ReplaceAll(url.PathEscape(name), "=", "%3D")
			value = base64.RawStdEncoding.EncodeToString([]byte(value))
		}
		escaped[key] = value
	}
	return escaped
}

// unescapeAttributes reverses escapeAttributes in place.
func unescapeAttributes(records map[string]string) {
	for key, value := range records {
		escaped, ok := strings.CutPrefix(key, escapedAttribute)
		if !ok {
			continue
		}
		name, nameErr := url.PathUnescape(escaped)
		data, valueErr := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "="))
		if nameErr == nil && valueErr == nil && strings.Contains(name, "=") { // libarchive writes all others twice
			records[attribute+name] = string(data)
		}
	}
}
