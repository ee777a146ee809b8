package storage

import "path/filepath"

// A host is the environment of the drivers: the state directory and the system's tools.
type host struct {
	dir string
	run runner
}

// mountpoint returns the pool's directory in the state directory. A pool in an existing directory does not use it.
func (h host) mountpoint(p Pool) string { return filepath.Join(h.dir, "storage-pools", p.Name) }

// isMountpoint reports whether path is the pool's mountpoint.
func (h host) isMountpoint(path string, p Pool) bool {
	return resolve(path) == resolve(h.mountpoint(p))
}

// inStateDir reports whether path is in the state directory, lexically or through symbolic links.
func (h host) inStateDir(path string) bool {
	return isWithin(h.dir, path) || isWithin(resolve(h.dir), resolve(path))
}
