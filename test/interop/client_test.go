// Package interop runs the client of Debian's Incus, which scripts/incus-root installs, against our daemon.
package interop

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"incusd/test/binaries"
	"incusd/test/ownnet"
	"incusd/test/servers"
)

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

// clientDir returns a directory whose "incus" runs Debian's client with the libraries of its own root.
func clientDir(t *testing.T) string {
	cache, _ := os.UserCacheDir()
	root := filepath.Join(cache, "incusd-test", "incus")
	loaders, _ := filepath.Glob(root + "/usr/lib/*/ld-linux*.so*")
	if len(loaders) == 0 {
		t.Skip("Debian's Incus is not installed; run make test-tools as root")
	}
	dir := t.TempDir()
	wrapper := fmt.Sprintf("#!/bin/sh\nexec %q --library-path %q %q \"$@\"\n", loaders[0], filepath.Dir(loaders[0]), root+"/usr/bin/incus")
	if err := os.WriteFile(dir+"/incus", []byte(wrapper), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestIncusClient(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "dnsmasq", "nft"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	client, image, members := clientDir(t), servers.TinyImage(t), servers.New(t, binaries.Dir, 2)
	for _, s := range members {
		s.Start()
		t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
	}
	t.Cleanup(func() { _, _ = members[0].Try(context.Background(), "stop", "--all", "--force") }) // after a failure
	testscript.Run(t, testscript.Params{Dir: "testdata", RequireExplicitExec: true, Setup: func(env *testscript.Env) error {
		env.Vars = append(env.Vars, "PATH="+client+":"+os.Getenv("PATH"), "HOME="+env.WorkDir, "IMAGE="+image,
			"INCUS_DIR="+members[0].Dir, "DIR2="+members[1].Dir, "ADDR1="+members[0].Address, "ADDR2="+members[1].Address)
		return nil
	}})
}
