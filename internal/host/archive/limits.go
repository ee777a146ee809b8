package archive

import (
	"strings"

	"incusd/api"
)

// These limits apply to packing and to unpacking alike, so that every tar that was written can be read.
const (
	// MaxDepth bounds the nesting of directories, each of which stays open while its entries are packed. The top of the tree
	// is the first level.
	MaxDepth = 1000
	// MaxPath is the length of the longest path within a tree, in bytes.
	MaxPath = MaxDepth * 256
	// MaxSparse limits the total length of the sparse files in a tree. archive/tar expands holes, which takes CPU time that
	// neither the size of the tar nor a disk quota bounds.
	MaxSparse = 2 << 40
)

// checkDepth refuses a directory whose path within its tree is too deep.
func checkDepth(dir string) error {
	if level := strings.Count(dir, "/") + 2; level <= MaxDepth {
		return nil
	}
	return api.Errorf(api.TooLarge, "The directories in %.200q are nested more than %d levels deep", dir, MaxDepth).
		WithHint("delete or flatten that directory tree")
}

// TooSparse returns the error for the file with which the sparse files exceed MaxSparse.
func TooSparse(name string) error {
	return api.Errorf(api.TooLarge, "With %.200q, the sparse files are longer than %d TiB in total", name, MaxSparse>>40).
		WithHint("truncate or delete that file or other sparse files; an optimized export has no such limit")
}

func tooManyAttributes(name string) error {
	return api.Errorf(api.TooLarge, "The name and the extended attributes of %.200q exceed the 1 MiB of a tar header", name).
		WithHint("remove attributes from that file; an optimized export has no such limit")
}
