package docs

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/internal/config"
	"incusd/internal/config/support"
)

const configurationIntro = `# Configuration keys

<!-- Generated from the schemas and test/docs/keys_test.go by make docs. Do not edit. -->

%s

An invalid key or value is rejected, and nothing is changed. An empty value unsets a key. A key marked with † warns, or
prevents a container from starting, under a condition that [Unsupported settings](unsupported.md) states.

| Value | Format |
|---|---|
| boolean | ´true´, ´yes´, ´on´ or ´1´; ´false´, ´no´, ´off´ or ´0´ |
| size | bytes, or a number with a unit, such as ´500MB´ or ´10GiB´ |
| list | comma-separated |
| expiry expression | counts with the units ´S M H d w m y´ (seconds to years, by the calendar), such as ´1d 12H´ |

## Server

Set with ´incus config set KEY=VALUE´. A member-specific key applies to the server that receives the request, or to
´--target MEMBER´.
`

// A section is the reference of one kind of object.
type section struct {
	// heading includes its level, such as "## Project".
	heading, intro string
	// column is the title of the column that names the variants with a key; empty if there is only one variant.
	column   string
	variants []variant
	keys     []keyDoc
}

// A variant is one schema of a section, such as that of a storage driver.
type variant struct {
	name string
	// gaps has every key of the schema. A name that ends with a dot is a prefix.
	gaps map[string]support.Gap
	// validate checks one value as the daemon does. It is nil if only the replicated store does that.
	validate func(key, value string) error
}

// A keyDoc describes a key that works. Text in backquotes in values and byDefault must be a valid value.
type keyDoc struct{ name, values, byDefault, description string }

func TestConfigurationPageIsCurrent(t *testing.T) {
	contents := []string{"[Server](#server)"}
	body := serverKeys()
	for _, s := range keySections() {
		if title, ok := strings.CutPrefix(s.heading, "## "); ok {
			contents = append(contents, fmt.Sprintf("[%s](#%s)", title, anchors(s.heading)[0]))
		}
		body += s.markdown()
	}
	generated(t, "docs/reference/configuration.md", strings.ReplaceAll(fmt.Sprintf(configurationIntro, strings.Join(contents, " ·\n"))+body, "´", "`"))
}

func TestEveryWorkingKeyIsDescribed(t *testing.T) {
	for _, s := range keySections() {
		for _, problem := range s.mismatches() {
			t.Errorf("%s: %s; see test/docs/keys_test.go", s.heading, problem)
		}
	}
}

func TestMissingAndObsoleteDescriptionsAreReported(t *testing.T) {
	s := section{
		variants: []variant{{gaps: map[string]support.Gap{"new": {}, "conditional": support.NoQuotas, "ignored": support.NoVMs}}},
		keys:     []keyDoc{{"ignored", "string", "", "Text"}},
	}
	want := []string{"conditional has no description", "new has no description", "ignored is described, but is not a working key"}
	if got := s.mismatches(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDocumentedValuesAreValid(t *testing.T) {
	literal := regexp.MustCompile("´([^´]*)´")
	samples := map[string]string{boolean: "false", byteSize: "1GiB", integer: "-1", count: "0"}
	for _, s := range keySections() {
		for _, k := range s.keys {
			var values []string
			if sample, ok := samples[k.values]; ok {
				values = append(values, sample)
			}
			for _, match := range literal.FindAllStringSubmatch(k.values+k.byDefault, -1) {
				values = append(values, match[1])
			}
			for _, v := range s.supporting(k.name) {
				if v.validate == nil {
					continue
				}
				for _, value := range values {
					if err := v.validate(probe(k.name), value); err != nil {
						t.Errorf("%s %s: %s=%s is documented, but: %v", s.heading, v.name, k.name, value, err)
					}
				}
				isTyped := samples[k.values] != "" || literal.ReplaceAllString(strings.ReplaceAll(k.values, ", ", ""), "") == ""
				if isTyped && v.validate(probe(k.name), "nonsense") == nil {
					t.Errorf("%s %s: %s is documented as %s, but accepts any string", s.heading, v.name, k.name, k.values)
				}
			}
		}
	}
}

// probe returns a concrete key for the name of a key or prefix.
func probe(name string) string {
	if strings.HasSuffix(name, ".") {
		return name + "x"
	}
	return name
}

// works reports whether a key has an effect in some configuration. A boolean that may only be false has none.
func works(gap support.Gap) bool {
	onlyFalse := gap.BlocksStart && gap.Affects(support.Setting{Value: "true"}) && !gap.Affects(support.Setting{Value: "false"})
	return gap.Reason == "" || gap.When != nil && !onlyFalse
}

// supporting returns the variants in which a key works.
func (s section) supporting(name string) []variant {
	return slices.DeleteFunc(slices.Clone(s.variants), func(v variant) bool {
		gap, ok := v.gaps[name]
		return !ok || !works(gap)
	})
}

// names returns the sorted keys of all variants.
func (s section) names() []string {
	all := map[string]support.Gap{}
	for _, v := range s.variants {
		maps.Copy(all, v.gaps)
	}
	return slices.Sorted(maps.Keys(all))
}

// mismatches compares the descriptions with the schemas.
func (s section) mismatches() (problems []string) {
	for _, name := range s.names() {
		described := slices.ContainsFunc(s.keys, func(k keyDoc) bool { return k.name == name && k.values != "" && k.description != "" })
		if !described && len(s.supporting(name)) > 0 {
			problems = append(problems, name+" has no description")
		}
	}
	for _, k := range s.keys {
		if len(s.supporting(k.name)) == 0 {
			problems = append(problems, k.name+" is described, but is not a working key")
		}
	}
	return problems
}

func (s section) markdown() string {
	text := "\n" + s.heading + "\n\n" + s.intro + "\n"
	head := []string{"Key", "Values", "Default", "Description"}
	if s.column != "" {
		head = slices.Insert(head, 1, s.column)
	}
	var rows [][]string
	for _, k := range s.keys {
		name := keyName(k.name)
		if slices.ContainsFunc(s.variants, func(v variant) bool { return v.gaps[k.name].Reason != "" }) {
			name += " †"
		}
		row := []string{name, k.values, k.byDefault, k.description}
		if s.column != "" {
			row = slices.Insert(row, 1, s.variantNames(k.name))
		}
		rows = append(rows, row)
	}
	if len(rows) > 0 {
		text += table(head, rows)
	}
	return text + s.unsupported(false, "Accepted with a warning, and [without effect](unsupported.md)") +
		s.unsupported(true, "Accepted with a warning, and [prevent containers from starting](unsupported.md) (a boolean only if true)")
}

func (s section) variantNames(key string) string {
	var names []string
	for _, v := range s.supporting(key) {
		names = append(names, v.name)
	}
	if len(names) == len(s.variants) {
		return "all"
	}
	return strings.Join(names, ", ")
}

// unsupported returns a paragraph with the keys that work in no variant.
func (s section) unsupported(blocking bool, title string) string {
	text, line := "", title+":"
	for _, name := range s.names() {
		blocks := slices.ContainsFunc(s.variants, func(v variant) bool { return v.gaps[name].BlocksStart })
		if len(s.supporting(name)) > 0 || blocks != blocking {
			continue
		}
		if len(line)+len(name) > 115 {
			text, line = text+line+"\n", ""
		}
		line = strings.TrimSpace(line + " " + strings.ReplaceAll(keyName(name), "´", "`") + ",")
	}
	if !strings.HasSuffix(line, ",") {
		return ""
	}
	return "\n" + text + strings.TrimSuffix(line, ",") + ".\n"
}

// serverKeys returns the tables of the server, whose schema has its own descriptions because the API serves them.
func serverKeys() string {
	var local, cluster, stored, refused [][]string
	for _, k := range config.Keys() {
		values := k.Values
		switch {
		case k.Type == config.Bool:
			values = boolean
		case k.Type == config.Int:
			values = integer + ", " + values
		case values == "":
			values = text
		}
		row := []string{code(k.Name), values, code(k.Default), k.Doc}
		switch {
		case k.Refused != "":
			refused = append(refused, []string{code(k.Name), k.Refused})
		case k.Stored:
			stored = append(stored, slices.Insert(row, 1, k.Scope.String()))
		case k.Scope == config.Local:
			local = append(local, row)
		default:
			cluster = append(cluster, row)
		}
	}
	head := []string{"Key", "Values", "Default", "Description"}
	return "\n### Member-specific keys\n" + table(head, local) +
		"\n### Cluster-wide keys\n" + table(head, cluster) +
		"\n### Server keys without effect\n\nThese keys are validated and stored for compatibility with Incus. Setting one succeeds with a warning.\n" +
		table([]string{"Key", "Scope", "Values", "Default", "Meaning in Incus"}, stored) +
		"\n### Rejected server keys\n" + table([]string{"Key", "Reason"}, refused)
}

func table(head []string, rows [][]string) string {
	line := func(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
	out := "\n" + line(head) + strings.Repeat("|---", len(head)) + "|\n"
	for _, row := range rows {
		out += line(row)
	}
	return out
}

func keyName(name string) string {
	if strings.HasSuffix(name, ".") {
		name += "*"
	}
	return code(name)
}

func code(s string) string {
	if s == "" {
		return ""
	}
	return "´" + s + "´"
}
