package archive

import (
	"slices"
	"strings"
	"unique"
)

// A CompactPath shares the memory of its directories with all other ones. It is for tables with an entry per file: as strings, the
// paths of a few thousand empty files in a deep directory would take gigabytes.
type CompactPath struct {
	dir  unique.Handle[CompactPath] // zero at the top
	name string
}

// Compact returns the CompactPath of a path.
func Compact(path string) CompactPath {
	var dir unique.Handle[CompactPath]
	for {
		name, rest, isDir := strings.Cut(path, "/")
		if !isDir {
			return CompactPath{dir, strings.Clone(name)}
		}
		dir = unique.Make(CompactPath{dir, name})
		path = rest
	}
}

// String returns the argument of Compact.
func (p CompactPath) String() string {
	names := []string{p.name}
	for p.dir != (unique.Handle[CompactPath]{}) {
		p = p.dir.Value()
		names = append(names, p.name)
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}
