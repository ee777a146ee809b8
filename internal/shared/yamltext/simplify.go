package yamltext

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// maxKeys is the largest mapping that the library gets to see. It compares each key of a mapping with all others, and formats
// an error for each equal pair.
const maxKeys = 32

// A simplifier copies a document into an equivalent one that the library decodes in linear time. It has the copies of the
// nodes with an anchor.
type simplifier map[*yaml.Node]*yaml.Node

// simplify returns a node without aliases and large mappings. It does not change n.
func (s simplifier) simplify(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if len(n.Content) == 0 {
		return n
	}
	if known, ok := s[n]; ok {
		return known
	}
	simple := *n
	simple.Content = make([]*yaml.Node, len(n.Content))
	for i, child := range n.Content {
		simple.Content[i] = s.simplify(child)
	}
	if n.Kind == yaml.MappingNode {
		if repeated := firstRepeatedKey(simple.Content); repeated != nil {
			simple.Content = repeated // the library reports it, unless the mapping is in an unknown field
		} else if len(simple.Content) > 2*maxKeys {
			simple.Content = asMerge(simple.Content)
		}
	}
	if n.Anchor != "" {
		s[n] = &simple
	}
	return &simple
}

// firstRepeatedKey returns the first two pairs of a mapping whose keys the library takes for equal, or nil. pairs has keys and
// values in turn.
func firstRepeatedKey(pairs []*yaml.Node) []*yaml.Node {
	type key struct {
		kind  yaml.Kind
		value string
	}
	positions := map[key]int{}
	for i := 0; i < len(pairs); i += 2 {
		k := key{pairs[i].Kind, pairs[i].Value}
		if first, seen := positions[k]; seen {
			return slices.Concat(pairs[first:first+2], pairs[i:i+2])
		}
		positions[k] = i
	}
	return nil
}

// asMerge returns the pairs of a mapping that merges small mappings with the given pairs: {<<: [{a: 1, b: 2}, {c: 3}]}.
func asMerge(pairs []*yaml.Node) []*yaml.Node {
	var own, merge, quoted []*yaml.Node
	for pair := range slices.Chunk(pairs, 2) {
		switch key := pair[0]; {
		case key.Value != "<<":
			own = append(own, pair...)
		case key.ShortTag() == "!!merge":
			merge = pair
		default: // a merge drops the string "<<"; as an alias, it does not count as a repetition of the merge key
			quoted = []*yaml.Node{{Kind: yaml.AliasNode, Alias: key}, pair[1]}
		}
	}
	parts := &yaml.Node{Kind: yaml.SequenceNode}
	for part := range slices.Chunk(own, 2*maxKeys) {
		parts.Content = append(parts.Content, &yaml.Node{Kind: yaml.MappingNode, Content: part})
	}
	if merge != nil { // last, because the first value of a key counts
		parts.Content = append(parts.Content, &yaml.Node{Kind: yaml.MappingNode, Content: merge})
	}
	return append(quoted, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!merge", Value: "<<"}, parts)
}
