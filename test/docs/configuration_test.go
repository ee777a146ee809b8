package docs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/internal/config"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// In the texts of the generated pages, ´ stands for a backquote.
const configurationIntro = `# Configuration keys

<!-- Generated from the schemas by make docs. Do not edit. -->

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
}

// A variant is one schema of a section, such as that of a storage driver.
type variant struct {
	name string
	keys keys.Table
	// validate checks one value as the daemon does. It is nil if only the replicated store does that.
	validate func(key, value string) error
}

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
			t.Errorf("%s: %s", s.heading, problem)
		}
	}
}

func TestMissingAndObsoleteDescriptionsAreReported(t *testing.T) {
	s := section{variants: []variant{{keys: keys.Table{
		keys.New("new", keys.String, "", ""),
		keys.New("conditional", keys.String, "", "").WithGap(support.NoQuotas),
		keys.New("ignored", keys.String, "", "Text").WithGap(support.NoVMs),
	}}}}
	want := []string{"conditional has no description", "ignored is described, but is not a working key", "new has no description"}
	if got := s.mismatches(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDocumentedValuesAreValid(t *testing.T) {
	literal := regexp.MustCompile("`([^`]*)`")
	samples := map[string]string{"boolean": "false", "size": "1GiB", "integer": "-1", "integer ≥ 0": "0"}
	for _, s := range keySections() {
		for _, name := range s.names() {
			for _, v := range s.supporting(name) {
				if v.validate == nil {
					continue
				}
				k, _ := v.keys.Find(name)
				described, probe := k.Description(), strings.Replace(name, "*", "x", 1)
				var values []string
				if sample, ok := samples[described]; ok {
					values = append(values, sample)
				}
				for _, match := range literal.FindAllStringSubmatch(described+defaultOf(k), -1) {
					values = append(values, match[1])
				}
				for _, value := range values {
					if err := v.validate(probe, value); err != nil {
						t.Errorf("%s %s: %s=%s is documented, but: %v", s.heading, v.name, name, value, err)
					}
				}
				isTyped := samples[described] != "" || literal.ReplaceAllString(strings.ReplaceAll(described, ", ", ""), "") == ""
				if isTyped && v.validate(probe, "nonsense") == nil {
					t.Errorf("%s %s: %s is documented as %s, but accepts any string", s.heading, v.name, name, described)
				}
			}
		}
	}
}

// defaultOf returns a key's default in Markdown.
func defaultOf(k keys.Key) string {
	if description, ok := strings.CutPrefix(k.Default, "("); ok {
		return strings.TrimSuffix(description, ")")
	}
	return code(k.Default)
}

// works reports whether a key has an effect in some configuration. A boolean that may only be false has none.
func works(gap support.Gap) bool {
	onlyFalse := gap.BlocksStart && gap.Affects(support.Setting{Value: "true"}) && !gap.Affects(support.Setting{Value: "false"})
	return gap.Reason == "" || gap.When != nil && !onlyFalse
}

// supporting returns the variants in which a key works.
func (s section) supporting(name string) []variant {
	return slices.DeleteFunc(slices.Clone(s.variants), func(v variant) bool {
		k, ok := v.keys.Find(name)
		return !ok || !works(k.Gap)
	})
}

// names returns the sorted keys of all variants.
func (s section) names() (names []string) {
	for _, v := range s.variants {
		for _, k := range v.keys {
			names = append(names, k.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// mismatches reports the keys that work and lack a description, and those that have one and never work.
func (s section) mismatches() (problems []string) {
	isDescribed := func(v variant, name string) bool {
		k, _ := v.keys.Find(name)
		return k.Doc != ""
	}
	for _, name := range s.names() {
		working := s.supporting(name)
		switch {
		case slices.ContainsFunc(working, func(v variant) bool { return !isDescribed(v, name) }):
			problems = append(problems, name+" has no description")
		case len(working) == 0 && slices.ContainsFunc(s.variants, func(v variant) bool { return isDescribed(v, name) }):
			problems = append(problems, name+" is described, but is not a working key")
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
	for _, name := range s.names() {
		working := s.supporting(name)
		if len(working) == 0 {
			continue
		}
		k, _ := working[0].keys.Find(name)
		row := []string{code(name), k.Description(), defaultOf(k), k.Doc}
		if slices.ContainsFunc(s.variants, func(v variant) bool { return v.keys.GapOf(name).Reason != "" }) {
			row[0] += " †"
		}
		if k.Scope == keys.Local {
			row[3] += ". Member-specific"
		}
		if k.IsImmutable {
			row[3] += ". Immutable"
		}
		if s.column != "" {
			row = slices.Insert(row, 1, s.variantNames(name))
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
		blocks := slices.ContainsFunc(s.variants, func(v variant) bool { return v.keys.GapOf(name).BlocksStart })
		if len(s.supporting(name)) > 0 || blocks != blocking {
			continue
		}
		if len(line)+len(strings.TrimSuffix(name, "*")) > 115 {
			text, line = text+line+"\n", ""
		}
		line = strings.TrimSpace(line + " " + code(name) + ",")
	}
	if !strings.HasSuffix(line, ",") {
		return ""
	}
	return "\n" + text + strings.TrimSuffix(line, ",") + ".\n"
}

// serverKeys returns the tables of the server.
func serverKeys() string {
	var local, cluster, stored, refused [][]string
	for _, k := range config.Keys() {
		values := k.Description()
		if k.Kind == keys.KindInteger {
			values = "integer, " + values
		}
		row := []string{code(k.Name), values, code(k.Default), k.Doc}
		if k.Gap.When != nil {
			row[3] += "; " + k.Gap.Reason
		}
		switch {
		case k.Refused != "":
			refused = append(refused, []string{code(k.Name), k.Refused})
		case !works(k.Gap):
			stored = append(stored, slices.Insert(row, 1, string(k.Scope)))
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

func code(s string) string {
	if s == "" {
		return ""
	}
	return "`" + s + "`"
}
