package document

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"incusd/internal/shared/yamltext"
)

// These keep the error about a large document short.
const (
	maxErrors  = 10
	maxMessage = 200 // characters
)

// conform checks a document against t and rejects whatever t cannot hold. It coerces values where that is unambiguous:
// a quoted "true" becomes a boolean if t needs one.
func conform(root *yaml.Node, t reflect.Type) error {
	f := &checker{seen: map[visit]bool{}}
	f.value(root, t, &location{t: t})
	if len(f.errors) > maxErrors {
		return errors.New(strings.Join(sortedTexts(f.errors[:maxErrors]), "; ") + "; and more errors")
	}
	if len(f.errors) > 0 {
		return errors.New(strings.Join(sortedTexts(f.errors), "; "))
	}
	return nil
}

// sortedTexts formats diagnostics with their line numbers, in file order.
func sortedTexts(diagnostics []diagnostic) []string {
	slices.SortStableFunc(diagnostics, func(a, b diagnostic) int { return cmp.Compare(a.line, b.line) })
	lines := make([]string, len(diagnostics))
	for i, m := range diagnostics {
		lines[i] = fmt.Sprintf("line %d: %.*s", m.line, maxMessage, m.text)
	}
	return slices.Compact(lines)
}

type checker struct {
	errors []diagnostic
	seen   map[visit]bool
}

// A diagnostic is a message about one line.
type diagnostic struct {
	line int
	text string
}

// A visit is a node already checked against a type. Aliases may reach a node repeatedly.
type visit struct {
	node *yaml.Node
	t    reflect.Type
}

func (f *checker) errorf(n *yaml.Node, format string, args ...any) {
	f.errors = append(f.errors, diagnostic{n.Line, fmt.Sprintf(format, args...)})
}

// value checks the node at p.
func (f *checker) value(n *yaml.Node, t reflect.Type, p *location) {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if f.seen[visit{n, t}] || len(f.errors) > maxErrors {
		return
	}
	f.seen[visit{n, t}] = true
	if n.Kind == yaml.ScalarNode {
		f.rejectPasted(n, p)
	}
	if isNull(n) {
		return
	}
	switch {
	case isConfig(t):
		f.config(n, t, p)
	case t.Kind() == reflect.Struct && len(fieldsOf(t)) > 0:
		f.object(n, &location{t: t, key: p.key, inList: p.inList, parent: p.parent})
	case t.Kind() == reflect.Map:
		if f.isMapping(n, p) && f.hasNames(n, t, p) {
			f.entries(n, t, func(key, value *yaml.Node) { f.value(value, t.Elem(), p.child(key.Value)) })
		}
	case t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8:
		f.list(n, t, p)
	case t.Kind() == reflect.Bool, isNumber(t):
		f.plain(n, t, p)
	case t.Kind() == reflect.String:
		f.isScalar(n, p)
	}
}

// hasNames rejects an object's keys where a name is expected first, such as a device name.
func (f *checker) hasNames(n *yaml.Node, t reflect.Type, p *location) bool {
	for i, key := range keysOf(n) {
		if value := n.Content[2*i+1]; t.Elem().Kind() == reflect.Map && value.Kind == yaml.ScalarNode && !isNull(value) {
			f.errorf(key, "%q is directly under %s: add a name of your choice, and nest the keys under it", key.Value, p.name())
			return false
		}
	}
	return true
}

// entries iterates over a mapping and rejects duplicate keys.
func (f *checker) entries(n *yaml.Node, t reflect.Type, each func(key, value *yaml.Node)) {
	first := map[string]int{}
	for i, key := range keysOf(n) {
		if len(f.errors) > maxErrors {
			return
		}
		value := n.Content[2*i+1]
		if key.Tag == "!!merge" {
			f.merged(value, t, each)
			continue
		}
		f.rejectPasted(key, &location{})
		if line, twice := first[key.Value]; twice {
			f.errorf(key, "%q is duplicated, first in line %d: delete one of them", key.Value, line)
			continue
		}
		first[key.Value] = key.Line
		each(key, value)
	}
}

// merged iterates over the mappings included by the merge key "<<".
func (f *checker) merged(n *yaml.Node, t reflect.Type, each func(key, value *yaml.Node)) {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if f.seen[visit{n, t}] {
		return
	}
	f.seen[visit{n, t}] = true
	if n.Kind == yaml.SequenceNode {
		for _, one := range n.Content {
			f.merged(one, t, each)
		}
		return
	}
	f.entries(n, t, each)
}

func (f *checker) object(n *yaml.Node, p *location) {
	if !f.isMapping(n, p) {
		return
	}
	fields := fieldsOf(p.t)
	f.entries(n, p.t, func(key, value *yaml.Node) {
		if t, ok := fields[key.Value]; ok {
			f.value(value, t, p.child(key.Value))
			return
		}
		f.errorf(key, "%s", p.misplaced(key.Value, value))
	})
}

func (f *checker) list(n *yaml.Node, t reflect.Type, p *location) {
	switch {
	case n.Kind == yaml.SequenceNode:
		for _, entry := range n.Content {
			f.value(entry, t.Elem(), &location{t: t.Elem(), key: p.key, inList: true, parent: p.parent})
		}
	case n.Kind == yaml.ScalarNode && t.Elem().Kind() == reflect.String:
		f.errorf(n, "%s is a list: write [%s]", p.name(), printable(n.Value))
	default:
		f.errorf(n, "%s is a list: begin each entry with \"- \"", p.name())
	}
}

// config checks a configuration map, such as that of a storage pool.
func (f *checker) config(n *yaml.Node, t reflect.Type, p *location) {
	if !f.isMapping(n, p) {
		return
	}
	f.entries(n, t, func(key, value *yaml.Node) {
		for value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		here := p.child(key.Value)
		if isTemplate(value) {
			f.errorf(key, `%q has a template that YAML reads as a mapping: quote the value, as in '{{ ... }}'`, key.Value)
			return
		}
		if home := p.beside(key.Value, value); home != "" {
			f.errorf(key, "%q belongs %s", key.Value, home)
			return
		}
		if value.Kind == yaml.MappingNode && len(value.Content) > 0 {
			f.errorf(key, "%q has nested keys: use a dotted key, such as \"%s.%s: VALUE\"", key.Value, key.Value, value.Content[0].Value)
			return
		}
		if f.isScalar(value, here) {
			f.rejectPasted(value, here)
		}
	})
}

// isTemplate reports whether a node was written as {{ ... }}, which is a mapping whose key is a mapping.
func isTemplate(n *yaml.Node) bool {
	keys := keysOf(n)
	return len(keys) > 0 && keys[0].Kind == yaml.MappingNode && n.Style&yaml.FlowStyle != 0
}

func (f *checker) isMapping(n *yaml.Node, p *location) bool {
	switch {
	case n.Kind == yaml.MappingNode:
		return true
	case n.Kind == yaml.SequenceNode && n.Style&yaml.FlowStyle != 0:
		f.errorf(n, "%s is a mapping, not a list: write {KEY: VALUE}", p.name())
	case n.Kind == yaml.SequenceNode:
		f.errorf(n, "%s is a mapping, not a list: remove the \"- \" before its keys", p.name())
	case p.key == "":
		f.errorf(n, "expected a mapping, found the text %q", printable(n.Value))
	default:
		f.errorf(n, "%s must be a mapping of \"KEY: VALUE\" lines, not %q", p.name(), printable(n.Value))
	}
	return false
}

func (f *checker) isScalar(n *yaml.Node, p *location) bool {
	switch {
	case n.Kind == yaml.ScalarNode:
		return true
	case n.Style&yaml.FlowStyle != 0:
		f.errorf(n, "%s takes one value: quote a value that begins with %c", p.name(), bracket(n))
	default:
		f.errorf(n, "%s takes one value, and has several below it", p.name())
	}
	return false
}

func bracket(n *yaml.Node) rune {
	if n.Kind == yaml.SequenceNode {
		return '['
	}
	return '{'
}

// plain checks a boolean or number, which may be quoted.
func (f *checker) plain(n *yaml.Node, t reflect.Type, p *location) {
	if !f.isScalar(n, p) {
		return
	}
	bare := yaml.Node{Kind: yaml.ScalarNode, Value: strings.TrimSpace(n.Value)}
	if err := yamltext.Decode(&bare, reflect.New(t).Interface()); err != nil {
		f.errorf(n, "%s is %s, and not %q", p.name(), describeType(t), printable(n.Value))
		return
	}
	n.Style, n.Tag, n.Value = 0, "", bare.Value
}

func describeType(t reflect.Type) string {
	if t.Kind() == reflect.Bool {
		return "true or false"
	}
	return "a number"
}

func isNumber(t reflect.Type) bool { return reflect.Int <= t.Kind() && t.Kind() <= reflect.Float64 }

// rejectPasted rejects the invisible spaces and typographic quotes that a web page or word processor puts around a plain scalar.
// YAML would make them a part of it.
func (f *checker) rejectPasted(n *yaml.Node, p *location) {
	if n.Style != 0 {
		return
	}
	first, _ := utf8.DecodeRuneInString(n.Value)
	last, _ := utf8.DecodeLastRuneInString(n.Value)
	shown := printable(redact(p.key, n.Value))
	switch {
	case isUnicodeSpace(first):
		f.errorf(n, "%q begins with the invisible character %U: delete it, or type a space in its place", shown, first)
	case isUnicodeSpace(last):
		f.errorf(n, "%q ends with the invisible character %U: delete it", shown, last)
	case inQuotes(n.Value) && !p.isFreeText():
		f.errorf(n, "%s is enclosed in typographic quotes, which would become part of the value: use \" or none", shown)
	}
}
