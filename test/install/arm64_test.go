package install

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"incusd/test/internal/servers"
)

// TestARM64PackageFormsACluster runs the programs of the package in ARM64_PACKAGE with QEMU's user-mode emulation.
func TestARM64PackageFormsACluster(t *testing.T) {
	file := os.Getenv("ARM64_PACKAGE")
	if file == "" {
		t.Skip("run make test-arm64")
	}
	dir := t.TempDir()
	servers.Must(t, "", nil, "dpkg-deb", "--extract", file, dir)
	for _, program := range []string{"incus", "incusd"} {
		script := fmt.Sprintf("#!/bin/sh\nexec qemu-aarch64-static %q \"$@\"\n", filepath.Join(dir, "usr/bin", program))
		if err := os.WriteFile(filepath.Join(dir, program), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	all := servers.New(t, dir, 3)
	servers.Form(all)
	members := func() string { return all[2].Incus("cluster", "list", "-c", "as", "-f", "csv") }
	const allOnline = "^(aarch64,ONLINE\n?){3}$"
	servers.Await(t, allOnline, members)

	all[0].Stop(syscall.SIGKILL)
	servers.Eventually(t, "a write succeeds without the first leader", func() error {
		_, err := all[1].Try(t.Context(), "config", "set", "user.marker=written")
		return err
	})
	all[0].Start()
	servers.Await(t, allOnline, members)
	servers.Await(t, "^written$", func() string { return all[0].Incus("config", "get", "user.marker") })
}
