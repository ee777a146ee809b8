package hosts

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
)

// Red is a restricted project on the bridge br0, with a container on server1. Blue has an overlay, and a container on server2.
func TestIsolatedNetworksAndMandatoryFiltersSeparateTenants(t *testing.T) {
	one, two := twoMembers(t)
	outside := one.outside()
	for _, h := range []*host{one, two} {
		server := h.command(t.Context(), "busybox", "httpd", "-f", "-p", "80", "-h", outside.state)
		h.must(h.launch(server))
		t.Cleanup(func() { _ = server.Wait() }) // killed with the test's context
		h.sh("ip route add default via 192.0.2.1", "")
		h.sh("cd /proc/sys/net; test ! -d bridge || echo 1 | tee bridge/bridge-nf-call-ip*tables", "") // as Docker sets it
	}
	two.sh("ip address add 192.0.2.202/24 dev eth0", "")
	one.incus("network", "set", "br0", highLeases)
	one.sh(`incus network set br0 ipv4.address=10.9.0.1/25 ipv6.nat=true
		incus network create blue bridge.mode=overlay ipv4.address=10.9.0.129/25 ipv4.nat=true ipv6.address=fd43::1/64
		incus network set blue ipv4.dhcp.ranges=10.9.0.200-10.9.0.220
		incus project set default restricted=true restricted.cluster.target=allow \
			restricted.networks.access=br0,blue restricted.networks.filtering=false
		incus launch tiny red -n br0 --target server1; incus launch tiny blue -n blue --target server2`, "")
	red, blue := one.serveWeb("red"), two.serveWeb("blue")
	blue6 := one.sh("incus network list-leases blue -f csv | grep ^blue, | grep -o 'fd43[^,]*'", "^fd43::")
	one.await(red.enter+"ip -6 route", "default")
	one.sh("incus network forward port add blue 192.0.2.50 tcp 80 blue --create", "")
	one.sh("incus network forward port add blue 192.0.2.50 tcp 81 10.9.0.129 80", "")
	one.sh("incus network forward port add blue 192.0.2.101 tcp 8080 blue 80 --create", "")
	two.sh("incus network forward port add blue 192.0.2.202 tcp 8080 blue 80 --create", "")

	// Each probe passes before the isolation, and fails after it.
	quick := func(address string) string { return "timeout 1 busybox wget -qO- http://" + address + "/cgi-bin/peer" }
	type probe struct {
		from    *host
		command string
	}
	check := func(isolate string, probes ...probe) {
		t.Helper()
		for _, p := range probes {
			p.from.await(p.command+" && echo open", "open$")
		}
		one.sh(isolate, "")
		one.eventually("the probes fail", func() error {
			problems := make([]error, len(probes))
			var senders sync.WaitGroup
			for n, p := range probes {
				senders.Go(func() { // twice, so that a slow reply does not count
					if output, _ := p.from.try(p.command + " || " + p.command + " || echo closed"); !strings.HasSuffix(output, "closed") {
						problems[n] = fmt.Errorf("%s prints %q", p.command, output)
					}
				})
			}
			senders.Wait()
			return errors.Join(problems...)
		})
	}
	check("incus network set blue security.isolated=true",
		probe{one, red.enter + quick(blue.address)},
		probe{one, red.enter + "busybox ping -c1 -W1 " + blue6},
		probe{outside, quick("192.0.2.50:81")}, // a forward to the host itself
		probe{two, blue.enter + quick("10.9.0.129")},
		probe{two, blue.enter + quick("[fd43::1]")},
		probe{two, blue.enter + quick("192.0.2.101")},
	)
	one.sh("incus network unset blue security.isolated", "")
	check("incus network set br0 security.isolated=true",
		probe{one, red.enter + quick(blue.address)},
		probe{one, red.enter + quick("10.9.0.1")},
		probe{one, red.enter + quick("192.0.2.101")},
		probe{one, red.enter + quick("192.0.2.102")},
		probe{one, red.enter + quick("192.0.2.202")}, // an address that only server2 knows
		probe{one, red.enter + "timeout 1 busybox nslookup -type=a blue.incus 10.9.0.129"},
	)

	// What stays open, also after a firewall flush.
	one.sh("incus network set blue security.isolated=true; nft flush ruleset", "")
	one.await(red.enter+fetch("192.0.2.1"), seen("outside", "192.0.2.101"))
	one.sh("! "+red.enter+quick("192.0.2.202"), "")
	one.sh(red.enter+"busybox ping -c1 -w5 192.0.2.102; "+red.enter+"busybox nslookup -type=a red.incus 10.9.0.1", red.address)
	for _, published := range []string{"192.0.2.50", "192.0.2.202:8080"} {
		one.await(red.enter+fetch(published), "^blue ")
		outside.sh(fetch(published), seen("blue", "192.0.2.1"))
	}
	outside.await(fetch("192.0.2.101:8080"), "^blue ") // through the tunnel
	one.sh(red.enter+fetch("192.0.2.101:8080"), "^blue ")
	two.sh(blue.enter+fetch("192.0.2.101:8080"), "^blue ")
	one.sh(fetch(blue.address), "^blue ")
	one.sh("incus launch tiny late -n br0 --target server1", "")
	one.addressOf("late")
	one.sh("! incus cluster doctor -f json | grep -E 'firewall_blocks|host_unchecked'", "")

	// The filters reach running containers, which keep their own addresses.
	one.sh(red.enter+"ip address add 10.9.0.126/25 dev eth0", "")
	two.sh(blue.enter+"ip address add 10.9.0.250/25 dev eth0", "")
	check("incus project set default restricted.networks.filtering=true",
		probe{one, red.enter + "busybox ping -c1 -W1 -I 10.9.0.126 10.9.0.1"},
		probe{two, blue.enter + "busybox ping -c1 -W1 -I 10.9.0.250 10.9.0.129"},
	)
	one.sh(red.enter+fetch("192.0.2.50"), "^blue ")
	one.sh("! incus config device set red eth0 security.ipv4_filtering=false", "forbidden")

	one.sh("incus network unset br0 security.isolated; incus network unset blue security.isolated", "")
	one.await(red.enter+quick("192.0.2.202"), "^outside ")
}
