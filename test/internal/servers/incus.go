package servers

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// IncusRoot returns the root directory of Debian's Incus and its dynamic loader, or skips the test.
func IncusRoot(t *testing.T) (root, loader string) {
	cache, _ := os.UserCacheDir()
	root = filepath.Join(cache, "incusd-test", "incus")
	loaders, _ := filepath.Glob(root + "/usr/lib/*/ld-linux*.so*")
	if len(loaders) == 0 {
		t.Skip("Debian's Incus is not installed; run make test-tools as root")
	}
	return root, loaders[0]
}

// IncusClientDir returns a directory whose "incus" runs Debian's client with the libraries of its own root.
func IncusClientDir(t *testing.T) string {
	root, loader := IncusRoot(t)
	dir := t.TempDir()
	wrapper := fmt.Sprintf("#!/bin/sh\nexec %q --library-path %q %q \"$@\"\n", loader, filepath.Dir(loader), root+"/usr/bin/incus")
	if err := os.WriteFile(dir+"/incus", []byte(wrapper), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}
