//go:build vm

package vm

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

const dbACL = `
ingress:
- {action: allow, state: enabled, protocol: tcp, destination_port: "80,82"}
- {action: allow, state: enabled, protocol: udp, destination_port: "80,82"}
- {action: drop, state: logged, protocol: tcp, destination_port: 82}
- {action: drop, state: logged, protocol: udp, destination_port: 82}
- {action: allow, state: enabled, protocol: tcp, destination_port: 83, source: "@internal"}
- {action: allow, state: enabled, protocol: udp, destination_port: 83, source: "@internal"}
- {action: allow, state: enabled, protocol: tcp, destination_port: 84, source: "client,$office"}
- {action: allow, state: enabled, protocol: udp, destination_port: 84, source: "client,$office"}
egress:
- {action: allow, state: enabled, destination: "@internal"}
`

// toPorts returns the arguments of testdata/probe for both protocols, with a result for each port from 80 on.
func toPorts(addresses []string, results ...string) (args string) {
	for _, address := range addresses {
		for n, result := range results {
			args += fmt.Sprintf(" '%[1]s,tcp,%[2]s' '%[1]s,udp,%[2]s'", result, net.JoinHostPort(address, fmt.Sprint(80+n)))
		}
	}
	return args
}

// The container db has an ACL. Its neighbors on the overlay are near, on the same member, and far, which has the ACL client.
// The container other is on an ordinary bridge of the same member.
func TestACLs(t *testing.T) {
	one, two := newPair(t, "dir", `incus network set incusbr0 ipv4.address=10.9.0.1/24 ipv6.address=fd42::1/64
		incus network set incusbr0 bridge.mode=overlay
		incus network create plain ipv4.address=10.7.0.1/24 ipv4.nat=true ipv6.address=none`)
	servers.Must(t, ".", []string{"CGO_ENABLED=0"}, "go", "build", "-trimpath", "-o", shared("probe"), "./testdata/probe")
	for _, g := range []*guest{one, two} {
		g.sh("cp /share/probe /root/probe")
	}
	loaded := one.sh("test -e /proc/sys/net/bridge && echo yes || echo no")
	one.sh(`incus network address-set create office 10.7.0.0/24; incus network acl create client
		incus network acl rule add client egress action=allow; incus network acl rule add client ingress action=allow
		echo '` + dbACL + `' | incus network acl create db
		incus launch tiny db --target server1 -d eth0,ipv4.address=10.9.0.10
		incus launch tiny near --target server1; incus launch tiny other --target server1 -n plain
		incus launch tiny far --target server2 -d eth0,security.acls=client
		incus network forward create incusbr0 192.0.2.50 target_address=10.9.0.10`)
	if loaded == "no" {
		one.says("sysctl -n net.bridge.bridge-nf-call-iptables", "^0$")
	}
	enter := func(name, addresses string) string {
		return "nsenter -n -t " + one.await("incus list -f csv -c p46 "+name, `^(\d+),`+addresses) + " /root/probe"
	}
	const both = `10\S+ .*,fd42`
	near, far, other := enter("near", both), enter("far", both), enter("other", "10")
	var inDB string
	serve := func(g *guest) {
		inDB = enter("db", both)
		g.sh("systemd-run --collect --unit probe " + inDB + " serve 80 81 82 83 84")
		t.Cleanup(func() { g.sh("systemctl stop probe || true") })
	}
	serve(one)
	db := []string{"10.9.0.10", one.await("incus list db -f csv -c 6", `fd42\S+`)}
	one.says(near+toPorts(db, "passes", "passes", "passes"), "^ok$")

	one.sh("incus config device set db eth0 security.acls=db")
	const broadcasts = " passes,broadcast,10.9.0.255:83 dropped,broadcast,10.9.0.255:81 dropped,broadcast,10.9.0.255:82"
	neighbors := func() {
		t.Helper()
		one.says(near+toPorts(db, "passes", "refused", "dropped", "passes", "refused")+broadcasts, "^ok$")
		two.says(far+toPorts(db, "passes", "refused", "dropped", "passes", "passes")+broadcasts, "^ok$")
	}
	matrix := func() {
		t.Helper()
		neighbors()
		one.says(other+toPorts(db[:1], "passes", "refused", "dropped", "refused", "passes"), "^ok$")
		two.says("/root/probe"+toPorts(append(db, "192.0.2.50"), "passes", "refused", "dropped", "refused", "refused"), "^ok$")
		one.says("/root/probe passes,tcp,10.9.0.10:80 refused,tcp,10.9.0.10:81 refused,tcp,10.9.0.10:83", "^ok$")
		one.says(inDB+" passes,tcp,10.9.0.1:53 refused,tcp,10.9.0.1:22 refused,tcp,192.0.2.102:22", "^ok$")
	}
	matrix()
	log := two.sh("incus network acl show-log db")
	for _, destination := range append(db, "10.9.0.255") {
		if !strings.Contains(log, `"dst":"`+destination+`"`) {
			t.Errorf("the log has no packet to %s:\n%s", destination, log)
		}
	}

	one.sh("systemctl restart nftables")
	one.await("nft list ruleset", "(?s)incus_acl.*pstrt.plain|pstrt.plain.*incus_acl")
	matrix()

	one.says(near+" passes,tcp,10.9.0.1:22 passes,tcp,192.0.2.102:22", "^ok$")
	one.sh("incus network set incusbr0 security.isolated=true")
	one.await("nft list ruleset", `192\.0\.2\.102`)
	neighbors()
	one.says(other+toPorts(db[:1], "dropped"), "^ok$")
	one.says(near+" passes,tcp,10.9.0.1:53 dropped,tcp,10.9.0.1:22 dropped,tcp,192.0.2.102:22", "^ok$")

	one.sh("systemctl stop probe; incus stop --force db; incus move db --target server2; incus start db")
	serve(two)
	neighbors()
	one.await("incus cluster doctor | grep -cE 'acl_|firewall_|^Error:'", "^0$")
	for _, g := range []*guest{one, two} {
		g.says("journalctl -u incus | grep -c -e 'cannot enforce network ACLs' -e 'disconnected a NIC' || true", "^0$")
	}
}
