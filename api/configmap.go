package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// A ConfigMap is a map of configuration keys. Numbers and booleans in a request become strings, and null becomes "",
// because people write YAML by hand. A nil map is written as {}, because clients write into the map that they have
// decoded.
type ConfigMap map[string]string

// MarshalJSON writes nil as {}.
func (m ConfigMap) MarshalJSON() ([]byte, error) {
	if m == nil {
		return []byte("{}"), nil
	}
	// HTML is not escaped here: the encoder of the whole object decides about that.
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	err := enc.Encode(map[string]string(m))
	return buf.Bytes(), err
}

// UnmarshalJSON accepts scalars of any type as strings.
func (m *ConfigMap) UnmarshalJSON(data []byte) error {
	raw, err := decodeObject(data)
	if err != nil {
		return err
	}
	if raw == nil {
		*m = nil
		return nil
	}
	out := make(ConfigMap, len(raw))
	for k, v := range raw {
		switch v := v.(type) {
		case string:
			out[k] = v
		case bool:
			out[k] = strconv.FormatBool(v)
		case json.Number:
			out[k] = number(v)
		case nil:
			out[k] = ""
		default:
			return fmt.Errorf("type %T is not supported in %T", v, *m)
		}
	}
	*m = out
	return nil
}

// UnmarshalYAML keeps each scalar as it is written, so that 012345 and 1.10 are not taken for numbers.
func (m *ConfigMap) UnmarshalYAML(node *yaml.Node) error {
	var texts map[string]string
	if err := node.Decode(&texts); err != nil {
		return err
	}
	*m = texts
	return nil
}
