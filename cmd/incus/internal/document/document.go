package document

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"incusd/internal/shared/yamltext"
)

// A Document is a parsed YAML document with line information.
type Document struct {
	root *yaml.Node
}

// Decode decodes the single YAML document in a file. An empty file yields the zero T. Unknown keys and mismatched types
// are errors.
func Decode[T any](data []byte) (T, error) {
	object, _, err := Read[T](data)
	return object, err
}

// Read is Decode, and also returns the document for line numbers in later errors.
func Read[T any](data []byte) (object T, doc *Document, err error) {
	text, err := Text(data)
	if err != nil {
		return object, nil, err
	}
	if doc, err = parse(joinSurrogates(withoutFence(text))); err != nil || doc.Empty() {
		return object, doc, err
	}
	if err := conform(doc.root, reflect.TypeFor[T]()); err != nil {
		return object, doc, err
	}
	err = yamltext.Decode(doc.root, &object)
	return object, doc, err
}

var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\.`)

// joinSurrogates replaces the escaped surrogate pairs of JSON, which YAML lacks, by their characters. Python writes emoji that way.
func joinSurrogates(text string) string {
	if !json.Valid([]byte(text)) {
		return text
	}
	return jsonEscape.ReplaceAllStringFunc(text, func(escape string) string {
		if len(escape) > len(`\n`) {
			_ = json.Unmarshal([]byte(`"`+escape+`"`), &escape) // it is a part of valid JSON
		}
		return escape
	})
}

// parse returns the only non-empty document. Empty ones, such as after a trailing "---", are ignored.
func parse(text string) (*Document, error) {
	doc := &Document{}
	for next, err := range yamltext.Documents([]byte(text)) {
		switch syntax, isSyntax := errors.AsType[*yamltext.SyntaxError](err); {
		case isSyntax:
			return nil, explain(text, syntax)
		case err != nil:
			return nil, err
		case len(next.Content) == 0 || isNull(next.Content[0]):
		case doc.root != nil:
			const advice = `use one file for each, or delete the line "---" above`
			return nil, fmt.Errorf("line %d: a second YAML document begins here: %s", next.Content[0].Line, advice)
		default:
			doc.root = next.Content[0]
		}
	}
	return doc, nil
}

// explain adds the lines and the next step to a syntax error. The parser may notice a mistake only in a later line.
func explain(text string, err *yamltext.SyntaxError) error {
	first, last := err.Lines()
	where := fmt.Sprintf("line %d", last)
	if last > 1 {
		where += " or earlier"
	}
	if 1 < first && first < last {
		where += fmt.Sprintf(", back to line %d", first)
	}
	problem := err.Problem()
	if strings.HasPrefix(problem, "unknown anchor") {
		problem = "unknown anchor" // its name may be a password that begins with *
	}
	parsed := strings.Join(strings.Split(text, "\n")[:last], "\n")
	if at := strings.LastIndexFunc(parsed, isUnicodeSpace); at >= 0 {
		r, _ := utf8.DecodeRuneInString(parsed[at:])
		problem += fmt.Sprintf("; line %d has the invisible character %U, which is no space in YAML", lineAt(parsed, at), r)
	}
	return fmt.Errorf("%s: invalid YAML (%s): %s", where, problem, syntaxAdvice)
}

const syntaxAdvice = `indent with spaces and not tabs, write "KEY: VALUE", ` +
	`and quote a value that has ": " or begins with a symbol such as [, { or *`

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// Empty reports whether the document has no values. It may have comments.
func (d *Document) Empty() bool { return d.root == nil }

// Has reports whether a top-level mapping has a key, even one without a value.
func (d *Document) Has(section, key string) bool {
	var sections map[string]any
	if d.root == nil || yamltext.Decode(d.root, &sections) != nil { // decoding resolves aliases and merge keys
		return false
	}
	keys, _ := sections[section].(map[string]any)
	_, found := keys[key]
	return found
}

// Line returns the line of the value at path, which consists of mapping keys and list indexes. For a missing value it
// returns the line of the nearest existing ancestor.
func (d *Document) Line(path ...any) int {
	n := d.root
	if n == nil {
		return 1
	}
	line := n.Line
	for _, step := range path {
		var next *yaml.Node
		switch step := step.(type) {
		case int:
			if n.Kind == yaml.SequenceNode && step < len(n.Content) {
				next = n.Content[step]
				line = next.Line
			}
		case string:
			if i := slices.IndexFunc(keysOf(n), func(key *yaml.Node) bool { return key.Value == step }); i >= 0 {
				next = n.Content[2*i+1]
				line = n.Content[2*i].Line
			}
		}
		if next == nil {
			break
		}
		n = next
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
	}
	return line
}

// keysOf returns the keys of a mapping.
func keysOf(n *yaml.Node) []*yaml.Node {
	var keys []*yaml.Node
	if n.Kind == yaml.MappingNode {
		for i := 0; i < len(n.Content); i += 2 {
			keys = append(keys, n.Content[i])
		}
	}
	return keys
}
