// Package yamltext reads YAML at a cost that is proportional to its size, and writes YAML that reads back as the same values.
// All YAML of the programs goes through this package.
//
// The YAML library guarantees neither. Its time and memory grow quadratically with the keys of a mapping, with tag directives,
// and with comments after nested blocks, and exponentially with aliases. It writes a text of several lines that begins with a
// tab in a form that its own parser rejects, and the key "<<" as the merge key.
package yamltext

import (
	"bytes"
	"cmp"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Marshal returns the document that Write writes.
func Marshal(value any) ([]byte, error) {
	var out bytes.Buffer
	err := Write(&out, value)
	return out.Bytes(), err
}

// Write writes a value as one document, indented by two spaces. A *yaml.Node keeps its comments and styles, except that
// Write changes the style of its unsafe strings.
func Write(w io.Writer, value any) error {
	root, isNode := value.(*yaml.Node)
	if !isNode {
		var err error
		if root, err = toNode(value); err != nil {
			return err
		}
	}
	quoteUnsafe(root)
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return cmp.Or(encoder.Encode(root), encoder.Close())
}

// toNode converts a value. The library does that by writing and parsing it, which is reliable only in flow style, where
// texts of several lines are quoted.
func toNode(value any) (*yaml.Node, error) {
	var wrapper yaml.Node
	err := wrapper.Encode(struct {
		Values []any `yaml:"values,flow"`
	}{[]any{value}})
	if err != nil {
		return nil, err
	}
	root := wrapper.Content[1].Content[0]
	toBlockStyle(root)
	return root, nil
}

// toBlockStyle gives the nodes of a document in flow style the styles that the library chooses for block style.
func toBlockStyle(n *yaml.Node) {
	switch {
	case n.Kind != yaml.ScalarNode:
		n.Style = 0
	case n.Tag == "!!merge": // a Go value has no merge keys
		n.Tag, n.Style = "!!str", yaml.DoubleQuotedStyle
	case n.Style == yaml.SingleQuotedStyle: // flow style allows fewer plain scalars; this one may be a time
		n.Tag, n.Style = "", 0
	case n.Style == yaml.DoubleQuotedStyle && strings.Contains(n.Value, "\n"):
		n.Style = yaml.LiteralStyle
	}
	for _, child := range n.Content {
		toBlockStyle(child)
	}
}

func quoteUnsafe(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && n.Tag != "!!merge" && n.Tag != "!!binary" && isUnsafe(n.Value) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		quoteUnsafe(child)
	}
}

// isUnsafe reports whether a text survives only in double quotes.
func isUnsafe(text string) bool {
	first, _ := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	switch {
	case text == "":
		return false
	case text == "<<", strings.ContainsAny(text, "\u2028\u2029"): // line breaks in YAML 1.1 only
		return true
	case strings.Contains(text, "\n"): // a block's first line determines its indentation
		return unicode.IsSpace(first)
	}
	return looksPasted(first) || looksPasted(last)
}

// looksPasted reports whether the command line would take a character at either end of a plain scalar for an accident of
// copying, such as a no-break space or a typographic quote.
func looksPasted(r rune) bool {
	return r > unicode.MaxASCII && unicode.In(r, unicode.Z, unicode.Cf, unicode.Pi, unicode.Pf, unicode.Ps)
}
