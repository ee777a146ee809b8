package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// Local is the scope of the keys that belong to one member, which keeps them in its local store. The other keys are in
// the replicated state.
const Local = keys.Local

// GapOf says why a key does not work, if it is only stored.
func GapOf(key string) support.Gap {
	k, _ := Lookup(key)
	return k.Gap
}

// matches reports whether a pattern stands for a key. Each "*" is one part between dots, and a "*" at the end is any
// number of parts.
func matches(pattern, key string) bool {
	want, have := strings.Split(pattern, "."), strings.Split(key, ".")
	if len(have) < len(want) || slices.Contains(have, "") {
		return false
	}
	if len(have) > len(want) && want[len(want)-1] != "*" {
		return false
	}
	for i, part := range want {
		if part != "*" && part != have[i] {
			return false
		}
	}
	return true
}

// Keys returns the whole schema, sorted by name, with the patterns.
func Keys() keys.Table { return table.Sorted() }

// Lookup returns the row of a key. It is false for an unknown key.
func Lookup(key string) (keys.Key, bool) {
	if strings.HasPrefix(key, userPrefix) {
		key = userPrefix + "*"
	}
	if i, ok := exact[key]; ok {
		return table[i], true
	}
	return collect.Find(table, func(k keys.Key) bool { return strings.Contains(k.Name, "*") && matches(k.Name, key) })
}

// exact has the rows of the table by name.
var exact = func() map[string]int {
	rows := make(map[string]int, len(table))
	for i, k := range table {
		rows[k.Name] = i
	}
	return rows
}()

// validUserKey reports whether a key that a user has chosen can be printed.
func validUserKey(key string) bool {
	return len(key) > len(userPrefix) && strings.IndexFunc(key, func(r rune) bool {
		return r == unicode.ReplacementChar || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !unicode.IsPunct(r)
	}) < 0
}

// Split separates values by the scope of their keys. Unknown keys count as the cluster's. Neither map is nil.
func Split(values map[string]string) (local, cluster map[string]string) {
	local, cluster = map[string]string{}, map[string]string{}
	for key, value := range values {
		if k, _ := Lookup(key); k.Scope == Local {
			local[key] = value
		} else {
			cluster[key] = value
		}
	}
	return local, cluster
}

// Visible returns the values that users see: those of known keys that differ from the default.
func Visible(values map[string]string) map[string]string {
	shown := maps.Clone(values)
	maps.DeleteFunc(shown, func(key, value string) bool {
		k, ok := Lookup(key)
		return !ok || value == "" || value == k.Default
	})
	for key, value := range shown {
		shown[key] = Shown(key, value)
	}
	return shown
}

// Masked is shown in place of a password.
const Masked = "true"

// Shown returns a value that is set as users see it: without its secrets.
func Shown(key, value string) string {
	switch {
	case IsHashed(key), matches("logging.*.target.password", key):
		return Masked
	case matches("logging.*.target.address", key):
		return shownAddress(value)
	}
	return value
}

// IsPlaceholder reports whether a value is one that Shown returns in place of a secret.
func IsPlaceholder(key, value string) bool {
	if matches("logging.*.target.address", key) {
		return value == Masked || strings.HasSuffix(value, hiddenPath)
	}
	return value == Masked && Shown(key, "secret") == Masked
}

// IsHashed reports whether the value of a key is stored as a hash.
func IsHashed(key string) bool { return key == trustPassword }

// Get returns a key's value, or its default if it is unset. A healing threshold below the offline threshold is raised
// to that, since no member is healed before it is offline.
func Get(values map[string]string, key string) string {
	value := values[key]
	if value == "" {
		k, _ := Lookup(key)
		value = k.Default
	}
	if key == healingThreshold {
		return raised(values, value)
	}
	return value
}

func raised(values map[string]string, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	offline := GetInt(values, offlineThreshold)
	if err == nil && n != 0 && n < offline {
		return strconv.FormatInt(offline, 10)
	}
	return value
}

// GetBool is Get for a boolean. A value that is not one counts as the default.
func GetBool(values map[string]string, key string) bool {
	if b, ok := api.ParseBool(Get(values, key)); ok {
		return b
	}
	b, _ := api.ParseBool(Get(nil, key))
	return b
}

// GetInt is Get for an integer. A value that is not one counts as the default, or as 0 if there is no default.
func GetInt(values map[string]string, key string) int64 {
	if n, err := strconv.ParseInt(Get(values, key), 10, 64); err == nil {
		return n
	}
	n, _ := strconv.ParseInt(Get(nil, key), 10, 64)
	return n
}

// GetDuration returns GetInt times the key's unit.
func GetDuration(values map[string]string, key string) time.Duration {
	k, _ := Lookup(key)
	return time.Duration(min(GetInt(values, key), maxUnits(k.Unit))) * k.Unit
}
