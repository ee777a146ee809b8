// Package bounded decodes JSON from outside sources, and collects the output of programs, within a limit of memory.
//
// The length of a JSON text says little about that memory: the two bytes "0," add an element of any size to a slice. So the package
// estimates the memory from the text's structure and the destination's type, before anything is allocated.
//
// test/imports requires this package for all JSON, except in the files that it lists as reading the daemon's own data. Package
// yamltext is the equivalent for YAML.
package bounded

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
)

// Usual limits, in bytes.
const (
	// Small is for a text that normally has a few values, such as a control message.
	Small = 16 << 20
	// Large is for the description of an object with all its parts, such as an instance with its snapshots.
	Large = 128 << 20
	// Listing is for a program's list of all that an administrator keeps in it, such as the snapshots of a backup repository.
	Listing = 1 << 30
)

// A LimitError says that a text would take too much memory.
type LimitError struct {
	// Cost is the estimate, and Limit the most that is allowed. Both are in bytes.
	Cost, Limit int64
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("too much data: decoding would take up to %d MiB of memory, the limit is %d MiB", e.Cost>>20+1, e.Limit>>20)
}

// Unmarshal is json.Unmarshal for a text whose Cost is at most limit. Otherwise it fails with a *LimitError, and changes nothing.
func Unmarshal(data []byte, into any, limit int64) error {
	if cost := Cost(data, into); cost > limit {
		return &LimitError{Cost: cost, Limit: limit}
	}
	return json.Unmarshal(data, into)
}

// First returns the first JSON value of a text, without what follows it. It returns a text that begins with no valid value unchanged.
func First(data []byte) []byte {
	d := jsontext.NewDecoder(bytes.NewBuffer(data), json.DefaultOptionsV1())
	if d.SkipValue() != nil {
		return data
	}
	return data[:d.InputOffset()]
}
