package schema

import (
	"maps"
	"slices"
	"strings"
)

// InstanceKeys returns the sorted keys of instances and profiles that can take effect. A name that ends with ".*" stands for all
// keys with that prefix.
func InstanceKeys() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(instanceKeys)) {
		k := instanceKeys[name]
		neverWorks := k.gap.Reason != "" && k.gap.When == nil
		if neverWorks || k.blocks(map[string]string{name: "true"}, name) {
			continue
		}
		if strings.HasSuffix(name, ".") {
			name += "*"
		}
		names = append(names, name)
	}
	return names
}
