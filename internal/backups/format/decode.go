package format

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"incusd/api"
)

// These bound the memory and time of the YAML parser, which needs about 200 bytes per node, and compares all keys of a mapping
// with each other.
const (
	maxDocument = 4 << 20 // bytes
	maxNodes    = 300_000
	maxKeys     = 10_000
)

// isTooLarge estimates the number of nodes by the indicators that can begin one.
func isTooLarge(text []byte) bool {
	nodes := 0
	for _, indicator := range []string{"\n", "\r", ",", "[", "{", "- ", "? ", "-\t", "?\t", "\u0085", "\u2028", "\u2029"} {
		nodes += bytes.Count(text, []byte(indicator))
	}
	return len(text) > maxDocument || nodes > maxNodes
}

// decode parses the YAML file with this name in an archive.
func decode(name string, text []byte, into any) error {
	if isTooLarge(text) {
		return api.Errorf(api.TooLarge, "The file %s in the archive is too large", name).WithHint("export it again without snapshots")
	}
	var root yaml.Node
	err := yaml.Unmarshal(text, &root)
	if err != nil && strings.Contains(err.Error(), "found a tab character") {
		err = yaml.Unmarshal(withIndentationIndicators(text), &root)
	}
	if err == nil {
		err = new(expansion).check(&root)
	}
	if err == nil {
		err = root.Decode(into)
	}
	if err != nil {
		return invalid("%s: %.300v", name, err).WithHint("correct that file, or export it again")
	}
	return nil
}

// An expansion is the size of a document whose aliases are replaced by their values.
type expansion struct{ nodes, bytes int }

// check bounds what decoding a node costs.
func (e *expansion) check(n *yaml.Node) error {
	e.nodes++
	e.bytes += len(n.Value)
	switch {
	case e.nodes > 3*maxNodes || e.bytes > 2*maxDocument:
		return fmt.Errorf("the aliases up to line %d make it too large", n.Line)
	case n.Kind == yaml.AliasNode && n.Alias.Anchor == "":
		return fmt.Errorf("the alias in line %d is part of its own value", n.Line)
	case n.Kind == yaml.AliasNode:
		return e.check(n.Alias)
	case n.Kind == yaml.MappingNode:
		if err := checkKeys(n); err != nil {
			return err
		}
	}
	anchor := n.Anchor
	n.Anchor = "" // marks the ancestors of the current node
	for _, child := range n.Content {
		if err := e.check(child); err != nil {
			return err
		}
	}
	n.Anchor = anchor
	return nil
}

// checkKeys refuses a duplicate key before the library does, which would describe every pair of them.
func checkKeys(mapping *yaml.Node) error {
	if len(mapping.Content) > 2*maxKeys {
		return fmt.Errorf("the mapping in line %d has more than %d keys", mapping.Line, maxKeys)
	}
	seen := map[string]bool{}
	for n := 0; n < len(mapping.Content); n += 2 {
		key := mapping.Content[n]
		if seen[key.Value] {
			return fmt.Errorf("line %d repeats the key %.80q", key.Line, key.Value)
		}
		seen[key.Value] = true
	}
	return nil
}

// blockHeader matches a line that begins a literal block. Its groups are the indentation of the key, the indentation
// indicator and the chomping indicator.
var blockHeader = regexp.MustCompile(`^([ -]*).*: \|(\d?)([-+]?)$`)

// withIndentationIndicators repairs the YAML of releases up to 8d79d80. They wrote a value that begins with a tab as a literal
// block without the indicator that the parser needs for it. Their blocks are indented by two spaces.
func withIndentationIndicators(text []byte) []byte {
	lines := strings.Split(string(text), "\n")
	block := "" // the indentation of the current block
	for n, line := range lines {
		if block != "" && (line == "" || strings.HasPrefix(line, block)) {
			continue
		}
		block = ""
		if match := blockHeader.FindStringSubmatch(line); match != nil {
			block = strings.Repeat(" ", len(match[1])+2)
			if match[2] == "" && n+1 < len(lines) && strings.HasPrefix(lines[n+1], block+"\t") {
				lines[n] = strings.TrimSuffix(line, match[3]) + "2" + match[3]
			}
		}
	}
	return []byte(strings.Join(lines, "\n"))
}
