package hosts

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestDNSMasqLogsOnlyItsProblems(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus network set br0 bridge.mode=overlay ipv6.address=fd42::1/64
		incus launch tiny a -n br0; for c in b c d; do incus create tiny $c -n br0; done; incus delete b c
		incus rename d e`, "")
	h.addressOf("a")
	h.sh("echo nonsense >$INCUS_DIR/networks/br0/overlay/options; incus delete e", "")
	h.await("cat "+h.state+".log", "dnsmasq reported a problem.*overlay/options")
	log, err := os.ReadFile(h.state + ".log")
	h.must(err)
	// Other problems depend on the host and on timing, such as a link-local address that appears after dnsmasq has started.
	routine := regexp.MustCompile(`dnsmasq reported.*(overlay/(dhcp|dns)/|message="(read|started|using|DHCP,|DHCPACK|RTR|exiting))`)
	for line := range strings.Lines(string(log)) {
		if routine.MatchString(line) {
			t.Errorf("a routine message is in the daemon's log: %s", line)
		}
	}
}

func TestNATProxySharesPort53WithTheBridges(t *testing.T) {
	h := withContainers(t)
	client := h.outside().site()
	const add = "incus config device add a "
	h.incus("launch", "tiny", "a", "-n", "br0")
	h.sh("incus config device set a eth0 ipv4.address="+h.addressOf("a"), "")
	h.siteOf("a").serve("container", "udp", ":53")
	h.site().serve("stub", "udp", "127.0.0.53:53")
	h.sh("! "+add+"dns proxy listen=udp:0.0.0.0:53 connect=udp:127.0.0.1:53", `dnsmasq of network "br0"(?s).*nat=true`)
	h.sh("! "+add+"dns proxy nat=true listen=udp:10.9.0.1:53 connect=udp:0.0.0.0:53", `dnsmasq of network "br0"`)
	h.sh("! "+add+"dhcp proxy nat=true listen=udp:0.0.0.0:67 connect=udp:0.0.0.0:67", `dnsmasq of network "br0"(?s).*DHCP`)
	h.site().serve("host", "tcp", "192.0.2.101:53")
	h.sh("! "+add+"dns proxy nat=true listen=tcp:0.0.0.0:53 connect=tcp:0.0.0.0:53", "192.0.2.101:53(?s).*stop the program")

	h.sh(add+"dns proxy nat=true listen=udp:0.0.0.0:53 connect=udp:0.0.0.0:53", "")
	client.reaches("udp", "192.0.2.101:53", "container 192.0.2.1")
	h.sh("incus exec a -- busybox nslookup -type=a a.incus 10.9.0.1", `Address: 10\.9\.0\.`)
	h.sh("incus network create br1 ipv4.address=10.8.0.1/24 ipv6.address=none", "")
	h.await("timeout 1 busybox nslookup -type=a _gateway.incus 10.8.0.1", `Address: 10\.8\.0\.1`)
}
