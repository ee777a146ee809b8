package api

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"strings"
)

// decodeObject decodes a JSON object, and keeps the text of its numbers.
func decodeObject(data []byte) (object map[string]any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	err = decoder.Decode(&object)
	return object, err
}

// number returns the text of a number of JSON. An integer keeps all its digits. Encoders spell other numbers as they like, so
// those get the form that Incus gives them, with an exponent if they are large or small.
func number(n json.Number) string {
	v, err := n.Float64()
	switch {
	case err != nil, !strings.ContainsAny(n.String(), ".eE"):
		return n.String()
	case v == math.Trunc(v) && math.Abs(v) < 1<<63:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}
