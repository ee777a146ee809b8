// Package support describes settings that are accepted for compatibility with Incus but do not work here.
//
// A schema declares a Gap beside the key. That one declaration produces the warning when the key is set, the refusal to
// start a container, and the row in docs/reference/unsupported.md.
package support

import (
	"fmt"
	"maps"
	"slices"
)

// A Gap says why a key does not work. The zero value is a key that works.
type Gap struct {
	// Reason is a clause such as "snapshots are not supported". It must name the condition of When.
	Reason string
	// BlocksStart marks a promised limit, protection or device: a container does not start without it.
	BlocksStart bool
	// When limits the gap to some settings; nil means all.
	When func(Setting) bool
	// Doubt, if set, returns a warning about a value that works but is probably a mistake, and otherwise "".
	Doubt func(value string) string
}

// A Setting is the value of a key with its context.
type Setting struct {
	Value string
	// Config has all keys of the same object or device.
	Config map[string]string
	// Driver is that of the storage pool concerned, if any.
	Driver string
}

// Gaps that several schemas share.
var (
	NoVMs    = Gap{Reason: "it applies to virtual machines, which are not supported"}
	NoOVN    = Gap{Reason: "OVN is not supported"}
	NoQuotas = Gap{
		Reason: "the dir driver cannot limit the size of a file system",
		When:   func(s Setting) bool { return s.Driver == "dir" && s.Value != "0" },
	}
)

// ValueIn returns a condition that holds for these values.
func ValueIn(values ...string) func(Setting) bool {
	return func(s Setting) bool { return slices.Contains(values, s.Value) }
}

// Affects reports whether the setting falls into the gap.
func (g Gap) Affects(s Setting) bool {
	return g.Reason != "" && s.Value != "" && (g.When == nil || g.When(s))
}

// Consequence says what setting the key does.
func (g Gap) Consequence() string {
	if g.BlocksStart {
		return "prevents containers from starting"
	}
	return "has no effect"
}

// Warnings returns a warning for each key that a change sets to a value that does not work, or is probably a
// mistake. Only a Doubt quotes from the value, which for other keys may be a secret.
func Warnings(before, after map[string]string, driver string, gapOf func(key string) Gap) []string {
	var warnings []string
	for _, key := range slices.Sorted(maps.Keys(after)) {
		gap := gapOf(key)
		known := after[key] == before[key] && gap.Affects(Setting{before[key], before, driver})
		if !known && gap.Affects(Setting{after[key], after, driver}) {
			warnings = append(warnings, fmt.Sprintf("%+.80q %s: %s", key, gap.Consequence(), gap.Reason))
		}
		if gap.Doubt == nil || after[key] == before[key] {
			continue
		}
		if doubt := gap.Doubt(after[key]); doubt != "" {
			warnings = append(warnings, fmt.Sprintf("%+.80q: %s", key, doubt))
		}
	}
	return warnings
}
