package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

const (
	createOverlay = "incus network create net0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=fd42::1/64"
	// createClearOverlay is for the tests of tunnel addresses, which an overlay on the mesh does not have.
	createClearOverlay = clearText + "; " + createOverlay
)

func overlayLab(t *testing.T) *lab {
	servers.Need(t, "busybox", "dnsmasq", "nft", "ip", "unshare")
	t.Parallel()
	l := newLab(t)
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	return l
}

// joinScript returns a script that joins a server at address. more continues the preseed's cluster section.
func joinScript(token, address, more string) string {
	return fmt.Sprintf(`echo "cluster: {enabled: true, server_address: '%s', cluster_token: %s, %s}" | incus admin init --preseed`, address, token, more)
}

// joinFails runs a join that must fail, and whose output must match.
func (h *host) joinFails(token, address, pattern string) string {
	h.t.Helper()
	return h.sh("! "+joinScript(token, address, ""), pattern)
}

// awaitTunnels waits until the tunnels between all n members pass packets of mtu bytes, and the doctor finds no error.
func (h *host) awaitTunnels(n, mtu int) {
	h.t.Helper()
	h.await(fmt.Sprintf(`report=$(incus cluster doctor -f yaml); echo "$report" | grep -c 'path_mtu: %d$'`, mtu), fmt.Sprintf("^%d$", n*(n-1)))
}

func TestClusterAndOverlayFormByNamesThatResolveToLoopback(t *testing.T) {
	l := overlayLab(t)
	const others = "192.0.2.102 second\n192.0.2.103 third partial\n127.0.1.1 local\n"
	l.etcHosts = map[string]string{
		"first":  "127.0.1.1 first\n" + others,
		"second": "127.0.0.1 second\n::1 second\n192.0.2.101 first\n192.0.2.103 third",
		"third":  "127.0.1.1 third partial unknown local\n192.0.2.101 first\n192.0.2.102 second",
		"fourth": "",
		"half":   "192.0.2.101 first",
		"clone":  "127.0.1.1 first second",
	}
	first, second, third := l.host("first", "192.0.2.101"), l.host("second", "192.0.2.102"), l.host("third", "192.0.2.103")
	first.sh(`echo "{config: {core.https_address: first}, cluster: {enabled: true, server_name: first}}" | incus admin init --preseed`, "^$")
	first.sh(createClearOverlay, "")
	second.sh("incus config set core.https_address=:8443; "+joinScript(first.token("second"), "second", ""), "")
	first.awaitTunnels(2, 1450)

	token, fourth, clone := first.token("third"), l.host("fourth", "192.0.2.104"), l.host("clone", "192.0.2.105")
	for _, output := range []string{
		third.joinFails(token, "unknown", `name resolution failed: "unknown" cannot be resolved`),
		third.joinFails(token, "partial", `member second: name resolution failed: "partial" cannot be resolved`),
		third.joinFails(token, "local", `name resolution failed: "local" (resolves to the loopback address 127.0.1.1|cannot be resolved)`),
		fourth.joinFails(token, fourth.address, `name resolution failed: "first" cannot be resolved`),
		l.host("half", "192.0.2.106").joinFails(token, "192.0.2.106", `name resolution failed: "second" cannot be resolved`),
		clone.joinFails(token, clone.address, `name resolution failed: "first" resolves to the loopback address`),
	} {
		if strings.Contains(output, "firewall") || !strings.Contains(output, "/etc/hosts") {
			t.Errorf("the hint misleads: %s", output)
		}
	}
	third.sh("! busybox nc -w1 192.0.2.103 8443 </dev/null", "refused")
	third.sh(joinScript(token, "third", ""), "")
	first.awaitTunnels(3, 1450)

	third.sh("! incus admin cluster set-address local", `(?s)first: name resolution failed: "local" resolves to the loopback.*/etc/hosts`)
	third.sh("! incus admin cluster set-address 192.0.2.99", "Cannot listen on 192.0.2.99:8443")
	first.stop()
	first.start()
	third.sh("incus admin cluster set-address 192.0.2.103", "")
	second.awaitTunnels(3, 1450)
}

func TestClusterAndOverlayWorkBehindOneToOneNAT(t *testing.T) {
	l := overlayLab(t)
	router, one, two := l.host("router", "192.0.2.1"), l.host("server1", "10.1.0.2"), l.host("server2", "10.2.0.2")
	router.stop()
	router.sh(`for a in 10.1.0.1 10.2.0.1 192.0.2.101 192.0.2.102; do ip address add $a/24 dev eth0; done
		cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 >conf/all/send_redirects; echo 0 >conf/eth0/send_redirects
		nft 'table ip nat {
			chain in { type nat hook prerouting priority -100; dnat to ip daddr map { 192.0.2.101: 10.1.0.2, 192.0.2.102: 10.2.0.2 }; }
			chain out { type nat hook postrouting priority 100; snat to ip saddr map { 10.1.0.2: 192.0.2.101, 10.2.0.2: 192.0.2.102 }; }
		}'`, "")
	one.sh(`ip route add default via 10.1.0.1; incus config set core.https_address=:8443 cluster.https_address=192.0.2.101
		incus cluster enable server1; `+createClearOverlay+"; incus cluster doctor", "NOTICE. address_wrong")
	two.sh("ip route add default via 10.2.0.1", "")
	token := one.token("server2")
	two.joinFails(token, "192.0.2.102", "one-to-one NAT.*core.https_address=:8443")
	two.sh("incus config set core.https_address=:8443; "+joinScript(token, "192.0.2.102", ""), "")
	l.host("server3", "192.0.2.103").joinLab(one)
	one.awaitTunnels(3, 1450)
	two.sh("! incus cluster doctor | grep -e address_wrong -e firewall_ -e entity_", "^$")
}

func TestMemberWithAnotherIPVersionIsLedToAnOverlayAddress(t *testing.T) {
	l := overlayLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	one.sh("ip address add 2001:db8::1/64 dev eth0 nodad; incus config set core.https_address=192.0.2.101; incus cluster enable server1; "+createClearOverlay, "")
	two.sh("ip address add 2001:db8::2/64 dev eth0 nodad", "")
	token := one.token("server2")
	two.joinFails(token, "2001:db8::2", `(?s)another IP version.*key: overlay.address, value: 192.0.2.102`)
	if two.hasLink("net0") {
		t.Error("the refused join has left the network")
	}
	two.sh(joinScript(token, "2001:db8::2", "member_config: [{entity: network, name: net0, key: overlay.address, value: 192.0.2.102}]"), "")
	one.awaitTunnels(2, 1450)
	one.sh("! incus admin cluster set-address 2001:db8::1", `(?s)another IP version.*incus network set net0 overlay.address=192.0.2.101 --target server1`)

	one.sh("! incus network create net1 bridge.mode=overlay", `(?s)one IP version.*incus network create net1 overlay.address=ADDRESS --target server2`)
	one.sh(`incus network create net1 --target server1; incus network create net1 --target server2; incus network create net1 ipv4.address=none ipv6.address=none
		! incus network set net1 bridge.mode=overlay`, `(?s)one IP version.*incus network set net1 overlay.address=ADDRESS --target server2`)
	one.sh("incus network set net1 overlay.address=192.0.2.102 --target server2; incus network set net1 bridge.mode=overlay", "")
}

func TestOverlayFitsAnUnderlayOf1280Bytes(t *testing.T) {
	l := overlayLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	one.sh("ip link set eth0 mtu 1280; incus config set core.https_address=192.0.2.101; incus cluster enable server1; "+createClearOverlay, "")
	two.sh("ip link set eth0 mtu 1280", "")
	two.joinLab(one)
	one.await("incus cluster doctor", "NOTICE. tunnel_mtu")
	const pingIPv6 = "busybox ping -c1 -w1 -s 1232 $(incus network list-leases net0 -f csv | grep server2.host | grep -o 'fd42[^,]*')"
	one.await(pingIPv6, " 0% packet loss")

	one.sh("! incus network set net0 bridge.mtu=1230", "ipv6.address=none")
	one.sh(strings.Split(one.sh("incus cluster doctor | grep -A1 tunnel_mtu", "`"), "`")[1], "")
	one.awaitTunnels(2, 1230)
	one.await("ip -o link | grep -c 'mtu 1230'", "^4$")

	one.sh("! incus network set net0 ipv6.address=auto", "at least 1280")
	one.sh("incus network set net0 bridge.mtu= ipv6.address=fd42::1/64", "")
	one.await(pingIPv6, " 0% packet loss")
	one.sh("! ip -o -6 address | grep -e ivx -e ivp", "^$")
}

func TestServerListensOnAddressesThatAppearAfterItsStart(t *testing.T) {
	h := overlayLab(t).host("server1", "192.0.2.101")
	h.sh(`incus network create inner ipv4.address=10.81.0.1/24; ip address add 192.0.2.9/24 dev eth0
		incus config set core.https_address=10.81.0.1:8443 core.metrics_address=192.0.2.9:9100`, "")
	h.stop()
	h.sh("ip link delete inner; ip address del 192.0.2.9/24 dev eth0", "")
	h.start()
	h.await("busybox nc -w1 10.81.0.1 8443 </dev/null && echo connected", "connected")
	h.await("incus cluster doctor", "not_listening: .*192.0.2.9:9100")
	h.await("incus warning list", "Unable to listen on an address")
	h.sh("incus config set core.https_address=192.0.2.101; ip address add 192.0.2.9/24 dev eth0", "")
	h.await("busybox nc -w1 192.0.2.9 9100 </dev/null && echo connected", "connected")
	h.sh("! incus cluster doctor | grep not_listening", "")
}
