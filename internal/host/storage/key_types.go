package storage

import (
	"fmt"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

// The types of options. Values are stored as given; their canonical forms serve only to compare them.

var text = keys.Parsed("", func(value string) (string, error) {
	if strings.ContainsAny(value, "\x00\n\r") {
		return "", fmt.Errorf("it has control characters")
	}
	return value, nil
})

var mode = keys.Parsed("octal mode", func(value string) (string, error) {
	if _, err := strconv.ParseUint(value, 8, 12); err != nil {
		return "", fmt.Errorf("%q is not an octal file mode", value)
	}
	return value, nil
})

// blocksize accepts a ZFS record or block size.
var blocksize = keys.Parsed("power of two from `512B` to `16MiB`", func(value string) (string, error) {
	bytes, err := ParseSize(value)
	if err == nil && (bytes < 512 || bytes > 16*mebibyte || bytes&(bytes-1) != 0) {
		err = fmt.Errorf("%q is not a power of two between 512B and 16MiB", value)
	}
	return decimal(bytes), err
})

// onlyFalse is the type of a boolean whose feature is not supported.
var onlyFalse = keys.Parsed("`false`", func(value string) (string, error) {
	canonical, err := keys.Bool.Parse(value)
	if err == nil && canonical != "false" {
		err = fmt.Errorf("it is not supported")
	}
	return canonical, err
})

var size = keys.Parsed("size", func(value string) (string, error) {
	bytes, err := ParseSize(value)
	if err == nil && strings.ContainsRune(value, ' ') {
		err = api.Errorf(api.ConfigInvalid, "%q contains a space; remove it", value)
	}
	return decimal(bytes), err
}).In(keys.FormatSize)

// ParseSize converts a size such as "9GiB" to bytes. It accepts a space before the unit, which earlier releases stored.
// It fails with api.ConfigInvalid.
func ParseSize(value string) (uint64, error) {
	unit := strings.LastIndexAny(value, "0123456789") + 1
	bytes, err := api.ParseSize(strings.TrimSpace(value[:unit]) + strings.TrimSpace(value[unit:]))
	if err != nil {
		return 0, api.Errorf(api.ConfigInvalid, "%q is not a size, such as 9GiB or 500MB", value)
	}
	return uint64(bytes), nil
}

// roundUp returns the next multiple of unit.
func roundUp(bytes, unit uint64) uint64 { return (bytes + unit - 1) / unit * unit }

// isOn reports whether a boolean key is set to true, in any spelling. isOff reports whether it is set to false.
func isOn(config map[string]string, key string) bool {
	on, ok := api.ParseBool(config[key])
	return ok && on
}

func isOff(config map[string]string, key string) bool {
	on, ok := api.ParseBool(config[key])
	return ok && !on
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// sizeOf returns the value of a key in bytes, or 0 if it is unset.
func sizeOf(config map[string]string, key string) (uint64, error) {
	if config[key] == "" {
		return 0, nil
	}
	return ParseSize(config[key])
}

// sameSize reports whether two values are both unset, or are spellings of the same size.
func sameSize(a, b string) bool {
	x, errA := ParseSize(a)
	y, errB := ParseSize(b)
	return a == b || errA == nil && errB == nil && x == y
}
