package interop

import (
	"strings"
	"syscall"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

//test:long
func TestIncusClientManagesForwards(t *testing.T) {
	if servers.Need(t, "dnsmasq", "nft"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	s := servers.New(t, binaries.Dir, 1)[0]
	d := &daemon{t: t, dir: s.Dir, client: servers.IncusClientDir(t) + "/incus", conf: t.TempDir()}
	s.Start()
	t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
	for line := range strings.Lines(`network create fwd0 ipv4.address=none ipv6.address=fd97::1/64
		network forward create fwd0 2001:db8::1 target_address=fd97::2 => Network forward 2001:db8::1 created
		network forward port add fwd0 2001:db8::1 udp 80-81 fd97::3 90,91
		network forward set fwd0 2001:db8::1 user.a=b
		network forward list fwd0 -f csv => 2001:db8::1,,fd97::2,1
		network forward show fwd0 2001:db8::1 => target_port: 90,91
		network forward port remove fwd0 2001:db8::1 udp 80-81
		storage create local dir
		create --empty web -s local -n fwd0
		network forward port add fwd0 2001:db8::1 tcp 80 web
		network forward show fwd0 2001:db8::1 => target_address: fd97::1266:
		delete web
		network forward delete fwd0 2001:db8::1 => Network forward 2001:db8::1 deleted
		network delete fwd0`) {
		step, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		if status, text := d.try("incus " + step); status != 0 || !strings.Contains(text, want) {
			t.Errorf("%s: exit code %d, want %q in: %s", step, status, want, text)
		}
	}
}
