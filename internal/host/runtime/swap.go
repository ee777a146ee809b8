package runtime

import (
	"path/filepath"
	"slices"
)

// CanLimitSwap reports whether the kernel accounts swap per cgroup.
func CanLimitSwap() bool {
	// The root of a version 2 hierarchy has no limits, unless it is that of a container.
	patterns := []string{"memory/memory.memsw.limit_in_bytes", "memory.swap.max", "*/memory.swap.max"}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		files, _ := filepath.Glob("/sys/fs/cgroup/" + pattern) // the patterns are valid
		return len(files) > 0
	})
}
