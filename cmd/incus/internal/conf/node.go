package conf

import "go.yaml.in/yaml/v3"

func scalar(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
}

// isEmpty reports whether node has no value.
func isEmpty(node *yaml.Node) bool {
	return node == nil || node.IsZero() || node.Kind == yaml.ScalarNode && node.Tag == "!!null"
}

// valueOf returns the value of a key in a mapping; nil if the key is missing.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i+1]
		}
	}
	return nil
}

// mappingOf returns the mapping that is the value of a key. If there is none, it adds an empty one.
func mappingOf(parent *yaml.Node, key string) *yaml.Node {
	if value := valueOf(parent, key); value != nil && value.Kind == yaml.MappingNode {
		return value
	}
	put(parent, key, &yaml.Node{Kind: yaml.MappingNode})
	return valueOf(parent, key)
}

// put sets a key in a mapping, preserving the comment on the old value.
func put(mapping *yaml.Node, key string, value *yaml.Node) {
	old := valueOf(mapping, key)
	switch {
	case old == nil:
		mapping.Content = append(mapping.Content, scalar(key), value)
	case old.Kind == yaml.ScalarNode && value.Kind == yaml.ScalarNode && old.Value == value.Value && !isEmpty(old):
	default:
		value.HeadComment, value.LineComment, value.FootComment = old.HeadComment, old.LineComment, old.FootComment
		*old = *value
	}
}

// remove removes a key from a mapping.
func remove(mapping *yaml.Node, key string) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			mapping.Content = append(mapping.Content[:i:i], mapping.Content[i+2:]...)
			return
		}
	}
}

// rename renames a key in a mapping, preserving its position.
func rename(mapping *yaml.Node, key, to string) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			mapping.Content[i].Value = to
		}
	}
}
