// Package keys declares configuration keys: the name, type, default and description of each, and whether it works here.
//
// The server, projects, instances, devices, pools, volumes and networks each have a Table. A key's row is the only source
// of its validation, its warning, and its entry in docs/reference/configuration.md and unsupported.md.
//
// The package checks single values. It knows neither the objects that have keys, nor rules that concern several keys.
package keys

import (
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
)

// A Scope says whether a key has one value in the cluster, or one on each member.
type Scope string

// Scopes of a key.
const (
	Cluster Scope = "cluster"
	Local   Scope = "local"
)

// A Key is one row of a Table.
type Key struct {
	// Name may end with ".*", and then stands for all longer names with that prefix.
	Name string
	Type
	// Default is the value of an unset key, if it has one. A text in parentheses describes a default that is not a
	// literal value. Only the server's keys take their defaults from here; for the others the field is documentation.
	Default string
	// Doc is one line of Markdown. Every key that can take effect has one.
	Doc string
	// Label names the key in the forms of the web interface, which otherwise show its Name.
	Label string
	Scope Scope
	// Gap says why the key does not work, or not with all values.
	Gap support.Gap
	// Refused says why a key of the server cannot be set at all.
	Refused string
	// IsImmutable keys cannot change after their pool or volume has been created.
	IsImmutable bool
	// IsSecret keys of the server never have their values in error messages.
	IsSecret bool
}

// New declares a cluster-wide key that works.
func New(name string, t Type, byDefault, doc string) Key {
	return Key{Name: name, Type: t, Default: byDefault, Doc: doc, Scope: Cluster}
}

// Labeled returns the key with a label.
func (k Key) Labeled(label string) Key {
	k.Label = label
	return k
}

// Local returns the key with a value on each member.
func (k Key) Local() Key {
	k.Scope = Local
	return k
}

// Immutable returns the key with IsImmutable set.
func (k Key) Immutable() Key {
	k.IsImmutable = true
	return k
}

// Secret returns the key with IsSecret set.
func (k Key) Secret() Key {
	k.IsSecret = true
	return k
}

// WithGap returns the key with a gap.
func (k Key) WithGap(gap support.Gap) Key {
	k.Gap = gap
	return k
}

// UsualMonths returns a key for time spans that warns of more than that many months; see api.ExpiryWarning.
func (k Key) UsualMonths(months int) Key {
	k.Gap.Doubt = func(value string) string { return api.ExpiryWarning(value, months) }
	return k
}

// A Table has the keys of one kind of object. A later row replaces an earlier one of the same name, so tables are
// combined with slices.Concat.
type Table []Key

// Of declares keys of one type without a description, which suffices for keys that never take effect.
func Of(t Type, names ...string) Table {
	return collect.Map(names, func(name string) Key { return New(name, t, "", "") })
}

// WithGap returns the keys of the tables, each with the gap.
func WithGap(gap support.Gap, tables ...Table) Table {
	all := slices.Concat(tables...)
	for i := range all {
		all[i].Gap = gap
	}
	return all
}

// Find returns the row with that name, or else the row whose name is a matching prefix.
func (t Table) Find(name string) (k Key, ok bool) {
	for i := len(t) - 1; i >= 0; i-- {
		if t[i].Name == name {
			return t[i], true
		}
		if prefix, isPrefix := strings.CutSuffix(t[i].Name, "*"); isPrefix && name != prefix && strings.HasPrefix(name, prefix) {
			k, ok = t[i], true
		}
	}
	return k, ok
}

// GapOf returns the gap of a key. An unknown key has none.
func (t Table) GapOf(name string) support.Gap {
	k, _ := t.Find(name)
	return k.Gap
}

// Sorted returns the rows in the order of their names, without those that a later one replaces.
func (t Table) Sorted() Table {
	sorted := slices.Clone(t)
	slices.Reverse(sorted)
	slices.SortStableFunc(sorted, func(a, b Key) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(sorted, func(a, b Key) bool { return a.Name == b.Name })
}
