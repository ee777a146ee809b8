package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"incusd/api"
	"incusd/internal/config/support"
)

// A Scope says whether a key belongs to one member or to the cluster.
type Scope int

// Scopes of a key.
const (
	// Local keys belong to one member, which keeps them in its local store.
	Local Scope = iota
	// Cluster keys are the same on all members, and are kept in the replicated state.
	Cluster
)

// String returns the word for the scope in the documentation.
func (s Scope) String() string {
	if s == Local {
		return "local"
	}
	return "cluster"
}

// A Type says how a value is read.
type Type int

// Types of a key.
const (
	String Type = iota
	Bool
	Int
)

// String returns the word for the type in the documentation.
func (t Type) String() string { return [...]string{"string", "bool", "integer"}[t] }

// A Key is one row of the schema. Its name may be a pattern that stands for many keys: each "*" is one part between
// dots, and a "*" at the end is any number of parts.
type Key struct {
	Name  string
	Scope Scope
	Type  Type
	// Default is the value of an unset key; empty means that there is none.
	Default string
	// Unit is the unit of an integer, for GetDuration; 0 for plain numbers.
	Unit time.Duration
	// Doc is one line of documentation. Values says which values are allowed, unless all are.
	Doc, Values string
	// Stored marks a key that is kept for compatibility and has no function here.
	Stored bool
	// Refused says why the key cannot be set at all. It is empty for keys that can be set.
	Refused string
	// Secret values are not repeated in error messages.
	Secret bool
	// Hashed values are stored as a hash, and shown as "true"; see Masked.
	Hashed bool
	// Validate checks a normalized value that is not empty. If it is nil, every value is allowed. Its error is a text
	// for people.
	Validate func(value string) error
}

// GapOf says why a key does not work, if it is only stored.
func GapOf(key string) support.Gap {
	if k := find(key); k != nil && k.Stored {
		return support.Gap{Reason: "it is stored only for compatibility with Incus"}
	}
	return support.Gap{}
}

func (k *Key) isPattern() bool { return strings.Contains(k.Name, "*") }

// matches reports whether the pattern k stands for a key.
func (k *Key) matches(key string) bool {
	want, have := strings.Split(k.Name, "."), strings.Split(key, ".")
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
func Keys() []Key {
	keys := slices.Clone(table)
	slices.SortFunc(keys, func(a, b Key) int { return strings.Compare(a.Name, b.Name) })
	return keys
}

// Lookup returns the row of a key. It is false for an unknown key.
func Lookup(key string) (Key, bool) {
	k := find(key)
	if k == nil {
		return Key{}, false
	}
	return *k, true
}

func find(key string) *Key {
	if i, ok := exact[key]; ok {
		return &table[i]
	}
	if strings.HasPrefix(key, userPrefix) {
		return &table[exact[userPrefix+"*"]]
	}
	for i := range table {
		if k := &table[i]; k.isPattern() && k.matches(key) {
			return k
		}
	}
	return nil
}

// exact has the rows of the table by name.
var exact = func() map[string]int {
	rows := make(map[string]int, len(table))
	for i, k := range table {
		rows[k.Name] = i
	}
	return rows
}()

// userPrefix is at the beginning of the keys that users choose themselves.
const userPrefix = "user."

// validUserKey reports whether a key that a user has chosen can be printed.
func validUserKey(key string) bool {
	return len(key) > len(userPrefix) && strings.IndexFunc(key, func(r rune) bool {
		return r == unicode.ReplacementChar || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !unicode.IsPunct(r)
	}) < 0
}

// ScopeOf returns the scope of a key. It is false for an unknown key.
func ScopeOf(key string) (Scope, bool) {
	k := find(key)
	if k == nil {
		return 0, false
	}
	return k.Scope, true
}

// Split separates values by the scope of their keys. Unknown keys count as the cluster's. Neither map is nil.
func Split(values map[string]string) (local, cluster map[string]string) {
	local, cluster = map[string]string{}, map[string]string{}
	for key, value := range values {
		if scope, ok := ScopeOf(key); ok && scope == Local {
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
		k := find(key)
		return k == nil || value == "" || value == k.Default
	})
	for key := range shown {
		if IsHashed(key) {
			shown[key] = Masked
		}
	}
	return shown
}

// Masked is shown for a value that is stored as a hash. If a client sends it back, the value does not change.
const Masked = "true"

// IsHashed reports whether the value of a key is stored as a hash.
func IsHashed(key string) bool {
	k := find(key)
	return k != nil && k.Hashed
}

// Get returns a key's value, or its default if it is unset. A healing threshold below the offline threshold is raised
// to that, since no member is healed before it is offline.
func Get(values map[string]string, key string) string {
	value := values[key]
	if value == "" {
		if k := find(key); k != nil {
			value = k.Default
		}
	}
	if key == healingThreshold {
		return raised(values, value)
	}
	return value
}

const (
	healingThreshold = "cluster.healing_threshold"
	offlineThreshold = "cluster.offline_threshold"
)

func raised(values map[string]string, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	if offline := GetInt(values, offlineThreshold); err == nil && n != 0 && n < offline {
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
	k := find(key)
	if k == nil {
		return 0
	}
	return time.Duration(min(GetInt(values, key), maxUnits(k.Unit))) * k.Unit
}
