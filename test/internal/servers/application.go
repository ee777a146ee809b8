package servers

import (
	"os"
	"path/filepath"
	"testing"

	"incusd/internal/config/application"
)

// ApplicationImage returns the two files of a split image of busybox with that configuration. A shell script changes its
// directory rootfs.
func ApplicationImage(t *testing.T, c application.Config, script string) (metadata, rootfs string) {
	t.Helper()
	Need(t, "busybox")
	dir := t.TempDir()
	text, err := c.Marshal()
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, application.File), text, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	Must(t, dir, nil, "sh", "-c", tinyImage+script+"\ntar cf metadata.tar metadata.yaml config.json; tar cf rootfs.tar -C rootfs .")
	return filepath.Join(dir, "metadata.tar"), filepath.Join(dir, "rootfs.tar")
}
