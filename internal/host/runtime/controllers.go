package runtime

import "slices"

// MissingControllers returns the cgroup controllers that common limits need and this host lacks, and whether LXC uses
// cgroup v1 here.
func MissingControllers() (missing []string, v1 bool) {
	h, _ := readHierarchies() // if there are none, all controllers are missing
	if len(h.v1) > 0 {
		needed := []string{"blkio", "cpu", "cpuset", "freezer", "memory", "pids"}
		return slices.DeleteFunc(needed, func(name string) bool { return h.v1[name] != "" }), true
	}
	needed := []string{"cpu", "cpuset", "io", "memory", "pids"}
	return slices.DeleteFunc(needed, func(name string) bool { return slices.Contains(h.v2Controllers, name) }), false
}
