// Package memory gives tests folders that no disk slows down.
package memory

import (
	"os"
	"syscall"
	"testing"
)

// TempDir is a folder for the test, in memory where the machine has room there: no test ends the machine,
// and to wait for its disk would be half of what many of them take.
func TempDir(t testing.TB) string {
	t.Helper()
	const memory, room = "/dev/shm", 1 << 30
	var fs syscall.Statfs_t
	if syscall.Statfs(memory, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < room {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "clustertest-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("remove the test's folder: %v", err)
		}
	})
	return dir
}
