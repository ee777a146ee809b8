package document

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// conform compares a document with the type that it shall become, and refuses all that the type does not have. It also
// gives values the form that the type needs, where that is certain: "true" in quotes is a boolean if one is wanted. The
// notes are about values that are not stored as they are written.
func conform(root *yaml.Node, t reflect.Type) (notes []string, err error) {
	f := &checker{seen: map[visit]bool{}}
	f.value(root, t, &location{t: t})
	if len(f.errors) > 0 {
		return nil, errors.New(strings.Join(sortedTexts(f.errors), "; "))
	}
	return sortedTexts(f.notes), nil
}

// sortedTexts returns remarks with their lines, from the top of the file to its end.
func sortedTexts(diagnostics []diagnostic) []string {
	slices.SortStableFunc(diagnostics, func(a, b diagnostic) int { return cmp.Compare(a.line, b.line) })
	lines := make([]string, len(diagnostics))
	for i, m := range diagnostics {
		lines[i] = fmt.Sprintf("line %d: %s", m.line, m.text)
	}
	return slices.Compact(lines)
}

type checker struct {
	errors, notes []diagnostic
	seen          map[visit]bool
}

// A diagnostic is about a line of the file.
type diagnostic struct {
	line int
	text string
}

// A visit is a node that was fitted to a type. Aliases may lead to a node many times, or in a circle.
type visit struct {
	node *yaml.Node
	t    reflect.Type
}

func (f *checker) errorf(n *yaml.Node, format string, args ...any) {
	f.errors = append(f.errors, diagnostic{n.Line, fmt.Sprintf(format, args...)})
}

// value fits a node that stands at p.
func (f *checker) value(n *yaml.Node, t reflect.Type, p *location) {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if f.seen[visit{n, t}] {
		return
	}
	f.seen[visit{n, t}] = true
	if n.Kind == yaml.ScalarNode {
		f.tidy(n, p)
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

// hasNames refuses the keys of an object where a name must come first, such as that of a device.
func (f *checker) hasNames(n *yaml.Node, t reflect.Type, p *location) bool {
	for i, key := range keysOf(n) {
		if value := n.Content[2*i+1]; t.Elem().Kind() == reflect.Map && value.Kind == yaml.ScalarNode && !isNull(value) {
			f.errorf(key, "%q stands directly below %s: first comes a name of your choice, and the keys below it", key.Value, p.name())
			return false
		}
	}
	return true
}

// entries walks through a mapping, and refuses keys that it has twice.
func (f *checker) entries(n *yaml.Node, t reflect.Type, each func(key, value *yaml.Node)) {
	first := map[string]int{}
	for i, key := range keysOf(n) {
		value := n.Content[2*i+1]
		if key.Tag == "!!merge" {
			f.merged(value, t, each)
			continue
		}
		f.tidy(key, &location{})
		if line, twice := first[key.Value]; twice {
			f.errorf(key, "%q is there twice, first in line %d: delete one of them", key.Value, line)
			continue
		}
		first[key.Value] = key.Line
		each(key, value)
	}
}

// merged walks through the mappings that "<<" adds to another one.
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

// config fits a map of keys and values, such as the configuration of a storage pool.
func (f *checker) config(n *yaml.Node, t reflect.Type, p *location) {
	if !f.isMapping(n, p) {
		return
	}
	f.entries(n, t, func(key, value *yaml.Node) {
		for value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		here := p.child(key.Value)
		if home := p.beside(key.Value, value); home != "" {
			f.errorf(key, "%q belongs %s", key.Value, home)
			return
		}
		if value.Kind == yaml.MappingNode && len(value.Content) > 0 {
			f.errorf(key, "%q has keys below it: write them as one, such as \"%s.%s: VALUE\"", key.Value, key.Value, value.Content[0].Value)
			return
		}
		if f.isScalar(value, here) {
			f.tidy(value, here)
			f.asText(value, key.Value)
		}
	})
}

// asText gives a number or a date the text that it has as a value of a configuration. Incus has numbers there, so that
// 0644 becomes 420, and 1.10 becomes 1.1. A note says so.
func (f *checker) asText(n *yaml.Node, key string) {
	text := n.Value
	var number any
	switch n.Tag {
	case "!!int", "!!float":
		if n.Decode(&number) != nil {
			return
		}
	case "!!timestamp":
	default:
		return
	}
	if float, isFloat := number.(float64); isFloat && float != float64(int64(float)) {
		text = strconv.FormatFloat(float, 'g', -1, 64)
	} else if isFloat {
		text = strconv.FormatInt(int64(float), 10)
	} else if number != nil {
		text = fmt.Sprint(number)
	}
	if text != n.Value {
		f.notes = append(f.notes, diagnostic{n.Line, fmt.Sprintf("YAML takes %s for a number, and %s is stored: put it into quotes to keep it as it is", redact(key, n.Value), redact(key, text))})
	}
	n.Tag, n.Value = "!!str", text
}

func (f *checker) isMapping(n *yaml.Node, p *location) bool {
	switch {
	case n.Kind == yaml.MappingNode:
		return true
	case n.Kind == yaml.SequenceNode && n.Style&yaml.FlowStyle != 0:
		f.errorf(n, "%s has keys, and is no list: write {KEY: VALUE}", p.name())
	case n.Kind == yaml.SequenceNode:
		f.errorf(n, "%s has keys, and is no list: leave out the \"- \" in front of them", p.name())
	case p.key == "":
		f.errorf(n, "there are no keys, but only the text %q", printable(n.Value))
	default:
		f.errorf(n, "%s has lines such as \"KEY: VALUE\" below it, and not %q", p.name(), printable(n.Value))
	}
	return false
}

func (f *checker) isScalar(n *yaml.Node, p *location) bool {
	switch {
	case n.Kind == yaml.ScalarNode:
		return true
	case n.Style&yaml.FlowStyle != 0:
		f.errorf(n, "%s takes one value: put a value that begins with %c into quotes", p.name(), bracket(n))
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

// plain fits a boolean or a number, which may stand in quotes.
func (f *checker) plain(n *yaml.Node, t reflect.Type, p *location) {
	if !f.isScalar(n, p) {
		return
	}
	bare := yaml.Node{Kind: yaml.ScalarNode, Value: strings.TrimSpace(n.Value)}
	if err := bare.Decode(reflect.New(t).Interface()); err != nil {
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

// tidy removes odd spaces around a plain value, where nobody sees them, and refuses quotation marks that are letters.
func (f *checker) tidy(n *yaml.Node, p *location) {
	if n.Style != 0 {
		return
	}
	if trimmed := strings.TrimFunc(n.Value, isUnicodeSpace); trimmed != n.Value {
		n.Value, n.Tag = trimmed, ""
		n.Tag = n.ShortTag()
	}
	if inQuotes(n.Value) && !p.isFreeText() {
		f.errorf(n, "%s stands in typographic quotation marks, which would belong to the value: use \" or none", printable(redact(p.key, n.Value)))
	}
}
