package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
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
	var raw map[string]any
	if err := json.Unmarshal(data, &raw); err != nil {
		return err
	}
	return m.fill(raw)
}

// UnmarshalYAML accepts scalars of any type as strings.
func (m *ConfigMap) UnmarshalYAML(node *yaml.Node) error {
	datesAsStrings(node)
	var raw map[string]any
	if err := node.Decode(&raw); err != nil {
		return err
	}
	return m.fill(raw)
}

// datesAsStrings keeps the text of dates, also in merged mappings.
func datesAsStrings(node *yaml.Node) {
	if node.Tag == "!!timestamp" {
		node.Tag = "!!str"
	}
	for _, child := range node.Content {
		datesAsStrings(child)
	}
}

func (m *ConfigMap) fill(raw map[string]any) error {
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
		case int:
			out[k] = strconv.Itoa(v)
		case int64:
			out[k] = strconv.FormatInt(v, 10)
		case uint64:
			out[k] = strconv.FormatUint(v, 10)
		case float64:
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

// number writes a number of JSON as Incus does: one that no int64 holds has an exponent if it is large or small.
func number(v float64) string {
	if v == math.Trunc(v) && math.Abs(v) < 1<<63 {
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}
