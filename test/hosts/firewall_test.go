package hosts

import (
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// The doctor's verdict is compared with real traffic, before and after its own remedy.
//
//test:long
func TestDoctorNamesTheFirewallAndItsRemedyWorks(t *testing.T) {
	servers.Need(t, "iptables-nft", "iptables-legacy")
	h := withContainers(t)
	h.host("server2", "192.0.2.102")
	h.sh("incus network set br0 ipv4.nat=true; incus launch tiny a -n br0", "")
	h.addressOf("a")
	const ping, doctor = "incus exec a -- ping -c1 -w1 192.0.2.102", "incus cluster doctor 2>&1 | grep -A1 firewall_blocks"
	for i, c := range []struct{ rules, cause string }{
		{"iptables-nft -P FORWARD DROP; iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER", "Docker's firewall blocks outbound"},
		{"iptables-legacy -A FORWARD -j REJECT", "iptables.* chain FORWARD blocks outbound"},
		{`nft 'table inet filter { chain input { type filter hook input priority 0; policy drop; tcp dport { 22, 8443 } accept; };
			chain forward { type filter hook forward priority 0; policy drop; ct state established accept; }; }'`, "inet filter blocks DHCP, DNS and outbound"},
	} {
		h.sh(c.rules+"; ! "+ping, "")
		h.await(doctor, `\[ERROR\].*`+c.cause)
		if i == 0 {
			h.await("incus warning list -f csv", "Network blocked by firewall")
		}
		h.sh(strings.Split(h.sh(doctor, "`"), "`")[1], "")
		h.await(ping, "1 packets received")
		h.await(doctor, "^$")
	}
	h.sh("incus exec a -- udhcpc -fnq -s /bin/true", "obtained")
	h.await("incus warning list -f csv | grep firewall", "^$")
}
