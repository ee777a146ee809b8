package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

// compatibilityHint is the next step after a key was refused.
const compatibilityHint = "see docs/reference/compatibility.md for what this version supports"

// Validate checks changes to the configuration current, and returns them normalized. An empty value unsets its key. A
// value that is the same as before is not checked: an older version may have accepted it, and it must not stand in the
// way of other changes. Validate fails with api.ConfigInvalid and the first refusal in the order of the keys.
func Validate(current, changes map[string]string) (map[string]string, error) {
	normalized := make(map[string]string, len(changes))
	var first *api.Error
	more := 0
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		value := changes[key]
		if now, ok := current[key]; ok && (now == value || value == "") {
			normalized[key] = value // this also unsets keys that this version does not know any more
			continue
		}
		value, refusal := validate(key, value)
		switch {
		case refusal == nil:
			normalized[key] = value
		case first == nil:
			first = refusal
		default:
			more++
		}
	}
	if more > 0 {
		first.Message += fmt.Sprintf(" (and %d more errors)", more)
	}
	if first != nil {
		return nil, first
	}
	return normalized, nil
}

// validate checks and normalizes one value.
func validate(key, value string) (string, *api.Error) {
	k, ok := Lookup(key)
	switch {
	case !ok:
		return "", refusal(key, value, "unknown key")
	case value == "":
		return "", nil
	}
	shown := value
	if k.IsSecret {
		shown = "[redacted]"
	}
	if strings.HasPrefix(key, userPrefix) && !validUserKey(key) {
		return "", refusal(key, shown, "Invalid key name")
	}
	normalized, err := normalize(k, value)
	if err != nil {
		return "", refusal(key, shown, err.Error())
	}
	if k.Refused != "" && normalized != k.Default {
		return "", refusal(key, shown, k.Refused).WithHint(compatibilityHint)
	}
	return normalized, nil
}

func refusal(key, value, why string) *api.Error {
	return api.Errorf(api.ConfigInvalid, "cannot set '%s' to '%s': %s", key, value, why)
}

// normalize validates a value and returns the form that is stored. An integer loses its plus sign and leading zeros.
func normalize(k keys.Key, value string) (string, error) {
	if n, err := strconv.ParseInt(value, 10, 64); err == nil && k.Kind == keys.KindInteger {
		value = strconv.FormatInt(n, 10)
	}
	return k.Check(value, keys.ForServer)
}
