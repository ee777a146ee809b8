// Package interop tests against Debian's Incus, which scripts/incus-root installs: it runs that client against our
// daemon, and compares the errors of the two daemons.
package interop

import (
	"context"
	"os"
	"syscall"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

//test:long
func TestIncusClient(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "dnsmasq", "nft"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	client, image, members := servers.IncusClientDir(t), servers.TinyImage(t), servers.New(t, binaries.Dir, 2)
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
