package cli

import (
	"maps"
	"strings"
	"testing"
)

func TestKeysAndValuesMayBeSeparateArguments(t *testing.T) {
	for args, want := range map[string]map[string]string{
		"a=1 b=2":     {"a": "1", "b": "2"},
		"a 1":         {"a": "1"},
		"a b=c":       {"a": "b=c"},
		"a 1 b 2":     {"a": "1", "b": "2"},
		"a=1 b 2 c=3": {"a": "1", "b": "2", "c": "3"},
		"a b=c d=e":   nil,
		"a 1 b":       nil,
		"a":           nil,
	} {
		got, err := ParseKeyValues(JoinKeyValues(strings.Fields(args)))
		if !maps.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%s: got %v, %v", args, got, err)
		}
	}
}
