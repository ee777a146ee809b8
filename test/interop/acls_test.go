package interop

import (
	"net"
	"os"
	"syscall"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// Debian's client runs testdata/acls.steps against Debian's daemon and ours, and our client runs it against ours.
//
//test:long
func TestACLsBehaveAsInIncus(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "dnsmasq", "nft", "pivot_root"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	script, err := os.ReadFile("testdata/acls.steps")
	if err != nil {
		t.Fatal(err)
	}
	debianClient, image := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t)
	t.Run("incus", func(t *testing.T) {
		dir, dial := startIncus(t)
		(&daemon{t: t, isIncus: true, dir: dir, dial: dial, client: debianClient}).run(string(script), image)
	})
	for name, client := range map[string]string{"ours with their client": debianClient, "ours": binaries.Dir + "/incus"} {
		t.Run(name, func(t *testing.T) {
			s := servers.New(t, binaries.Dir, 1)[0]
			s.Start()
			t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
			(&daemon{t: t, dir: s.Dir, dial: new(net.Dialer).DialContext, client: client}).run(string(script), image)
		})
	}
}
