package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Daemons in different mount namespaces can have loop files with the same path.
func TestLoopDeviceOfAnotherFileWithTheSamePathIsIgnored(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounting needs root")
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "pool.img")
	must(t, os.WriteFile(file, make([]byte, mebibyte), 0o600))
	out, err := execute(t.Context(), "losetup", "--find", "--show", file)
	if err != nil {
		t.Skip(err)
	}
	device := strings.TrimSpace(out)
	defer mustRun(t, "losetup", "--detach", device)
	if got, err := loopDevice(file); got != device {
		t.Fatalf("got %q and %v, want %s", got, err, device)
	}
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"))
	defer func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	must(t, os.WriteFile(file, nil, 0o600))
	if got, err := loopDevice(file); got != "" || err != nil {
		t.Errorf("got %q and %v for a file without a loop device", got, err)
	}
}
