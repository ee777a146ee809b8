// Package bootid reads the ID that the kernel generates at each boot.
package bootid

import (
	"os"
	"path/filepath"
)

// Read returns the boot ID of the host whose file system is at root, or "" if the kernel does not tell. The result keeps the kernel's
// newline, because it is compared with the records of earlier daemons.
func Read(root string) string {
	id, _ := os.ReadFile(filepath.Join(root, "proc/sys/kernel/random/boot_id"))
	return string(id)
}
