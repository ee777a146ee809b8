package yamltext

import (
	"bytes"
	"fmt"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxSize is the longest text that is read, in bytes.
const MaxSize = 8 << 20

const (
	// MaxEntries bounds the memory of the parser, which needs about 200 bytes per node. An entry has about two nodes.
	MaxEntries = 300_000
	// MaxDepth bounds the nesting of values, also through aliases.
	MaxDepth = 500
	// MaxTagDirectives bounds the %TAG lines together, in bytes. The parser compares each with all others, and copies its prefix
	// into every node that uses it.
	MaxTagDirectives = 128
	// CommentFactor bounds, per byte of the text, the product of comment lines and indentation. For each level that ends, the
	// parser walks over all comments before it.
	CommentFactor = 64

	// AliasFactor bounds, per byte of the text, the bytes that aliases repeat. MaxSize bounds them too.
	AliasFactor = 1000
	// nodeSize is the number of bytes that a repeated node counts in addition to its value.
	nodeSize = 64
)

// CheckSize fails if a text is too large to be read. It counts the entries by the indicators that can begin one.
func CheckSize(text []byte) error {
	if len(text) > MaxSize {
		return fmt.Errorf("the text has more than %d MiB", MaxSize>>20)
	}
	text = asUTF8(text)
	entries := 0
	for _, indicator := range []string{"\n", "\r", ",", "[", "{", "- ", "? ", "-\t", "?\t", "\u0085", "\u2028", "\u2029"} {
		entries += bytes.Count(text, []byte(indicator))
	}
	// In a flow sequence, a pair is a mapping of its own: [a: 1, b: 2].
	entries += min(bytes.Count(text, []byte(",")), bytes.Count(text, []byte(":"))+bytes.Count(text, []byte("?")))
	if entries > MaxEntries {
		return fmt.Errorf("the text has more than %d lines and list entries", MaxEntries)
	}
	return nil
}

// asUTF8 returns the characters that the parser sees. It reads UTF-16 after a byte order mark.
func asUTF8(text []byte) []byte {
	if utf8.Valid(text) {
		return bytes.TrimPrefix(text, []byte("\uFEFF")) // without the copy that the decoder makes
	}
	decoded, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), text) // the parser reports invalid characters
	return decoded
}

// checkLines refuses the texts on which the parser itself needs quadratic time or memory.
func checkLines(text []byte) error {
	text = asUTF8(text)
	var directives, comments, indentation int
	for line := range bytes.FieldsFuncSeq(text, isLineBreak) {
		switch content := bytes.TrimLeft(line, " \t\uFEFF"); {
		case bytes.HasPrefix(line, []byte("%TAG")):
			directives += len(line)
		case bytes.HasPrefix(content, []byte("#")):
			comments++
		case len(content) > 0:
			indentation = max(indentation, indentationOf(line))
		}
	}
	if directives > MaxTagDirectives {
		return fmt.Errorf("the %%TAG directives have more than %d bytes", MaxTagDirectives)
	}
	if int64(comments)*int64(indentation) > CommentFactor*int64(len(text)) {
		return fmt.Errorf("the text has too many comments for its indentation of %d columns", indentation)
	}
	return nil
}

func isLineBreak(r rune) bool {
	return r == '\n' || r == '\r' || r == '\u0085' || r == '\u2028' || r == '\u2029'
}

// indentationOf returns the column of a line's content, after the indicators that begin nested blocks. No line is nested in
// more blocks than that.
func indentationOf(line []byte) int {
	rest := bytes.TrimLeft(line, " \t\uFEFF")
	for len(rest) > 1 && bytes.IndexByte([]byte("-?:"), rest[0]) >= 0 && (rest[1] == ' ' || rest[1] == '\t') {
		rest = bytes.TrimLeft(rest[1:], " \t")
	}
	return len(line) - len(rest)
}

// An expansion walks documents as if their aliases were replaced by their values.
type expansion struct {
	// allowance is the number of bytes that aliases may still repeat.
	allowance int
	// open has the ancestors of the current node that have an anchor.
	open map[*yaml.Node]bool
}

func newExpansion(text []byte) *expansion {
	return &expansion{allowance: min(AliasFactor*len(text), MaxSize), open: map[*yaml.Node]bool{}}
}

// check bounds the cost of decoding a node. via is the outermost alias that leads to it, or nil.
func (e *expansion) check(n, via *yaml.Node, depth int) error {
	if via != nil {
		e.allowance -= nodeSize + len(n.Tag) + len(n.Value)
	}
	switch {
	case e.allowance < 0:
		return fmt.Errorf("line %d: the aliases repeat too much data", via.Line)
	case depth > MaxDepth:
		return fmt.Errorf("line %d: values are nested in more than %d levels", n.Line, MaxDepth)
	case n.Kind == yaml.AliasNode && e.open[n.Alias]:
		return fmt.Errorf("line %d: the alias is part of its own value", n.Line)
	case n.Kind == yaml.AliasNode && via == nil:
		return e.check(n.Alias, n, depth)
	case n.Kind == yaml.AliasNode:
		return e.check(n.Alias, via, depth)
	}
	if n.Anchor != "" {
		e.open[n] = true
		defer delete(e.open, n)
	}
	for _, child := range n.Content {
		if err := e.check(child, via, depth+1); err != nil {
			return err
		}
	}
	return nil
}
