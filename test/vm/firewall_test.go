//go:build vm

package vm

import (
	"testing"
)

func TestDoctorAndHostFirewalls(t *testing.T) {
	g := newServer(t, "dir")
	g.sh("incus config set core.https_address=192.0.2.101:8443; incus cluster enable server1; incus launch tiny c")
	const doctor, dhcp = "incus cluster doctor", "incus exec c -- udhcpc -fnq -t 2 -T 2 -s /bin/true"
	const hostFindings = doctor + " | grep -cE 'lxc_|id_range|cgroup_|apparmor_|firewall_|host_|^Error:'"
	g.await(hostFindings, "^0$")

	g.sh("systemctl restart nftables")
	g.await("nft list table inet incus", "masquerade")

	g.sh("ufw allow ssh; ufw --force enable")
	g.fails(dhcp, "no lease")
	remedy := g.await(doctor, "ufw blocks DHCP, DNS and outbound traffic.*\n.*`(.*)`")
	g.await("incus warning list -f csv", "Network blocked by firewall")
	g.sh(remedy + "; " + dhcp)
	g.await(hostFindings, "^0$")

	defer g.sh("chmod +x /sbin/apparmor_parser; sed -i /^root:5/d /etc/subuid")
	g.sh("chmod -x /sbin/apparmor_parser; echo root:500000:10 >>/etc/subuid")
	g.await(doctor, "(?s)apparmor_parser_missing.*id_range")
}
