package archive

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSeedFileStaysInBothTrees(t *testing.T) {
	rootfs, volume, outside := t.TempDir(), t.TempDir(), t.TempDir()
	err := errors.Join(os.WriteFile(rootfs+"/file", []byte("inside"), 0o600), os.WriteFile(outside+"/file", nil, 0o600),
		os.Symlink("/file", rootfs+"/link"), os.Symlink(outside, rootfs+"/out"), os.Symlink(outside, volume+"/out"),
		unix.Mkfifo(rootfs+"/fifo", 0o600), SeedFile(t.Context(), rootfs, "/link", volume, "etc/copy"))
	if err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"/out/file": "etc/copy", "/fifo": "etc/copy", "/": "etc/copy", "/file": "out/file"} {
		if SeedFile(t.Context(), rootfs, name, volume, target) == nil {
			t.Errorf("%s was copied to %s", name, target)
		}
	}
	if content, err := os.ReadFile(volume + "/etc/copy"); string(content) != "inside" {
		t.Errorf("the copy has %q: %v", content, err)
	}
}
