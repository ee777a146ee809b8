//go:build vm

package vm

import (
	"fmt"
	"os/exec"
	"strconv"
	"testing"

	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

// underlayCounters counts the VXLAN packets that leave a guest outside the mesh, and the forged frames that reach a bridge.
const underlayCounters = `nft -f - <<EOF
table inet underlay {
	counter clear {}
	chain leaving { type filter hook postrouting priority 500; oifname != "iwg*" udp dport 4789 counter name clear; }
}
table bridge underlay {
	counter forged {}
	chain arriving { type filter hook prerouting priority -500; ether saddr 02:00:00:00:00:99 counter name forged; }
}
EOF`

// forgeVXLAN sends a broadcast frame of the overlay to the LAN address of server1.
const forgeVXLAN = `vni=$(ip -d link | grep -om1 'vxlan id [0-9]*' | cut -d' ' -f3)
	printf "$(printf '08000000%06x00ffffffffffff02000000009988b5%092d' $vni 0 | sed 's/../\\x&/g')" >frame
	for attempt in 1 2 3; do cat frame >/dev/udp/192.0.2.101/4789 || true; done`

// awaitKernelMesh waits until the links have these states, and requires that all members use the kernel's WireGuard.
func (g *guest) awaitKernelMesh(links string) {
	g.t.Helper()
	g.await("incus cluster mesh -f csv -c s | xargs", "^"+links+"$")
	g.says("incus cluster mesh -f yaml | grep -o 'implementation: .*' | sort -u", "^implementation: kernel$")
}

// TestMeshEncryptsAnOverlay begins with an overlay of release 0.5.0, which the upgrade encrypts.
func TestMeshEncryptsAnOverlay(t *testing.T) {
	one, two := newGuest(t, "server1"), newGuest(t, "server2")
	servers.Must(t, "", nil, "cp", releases.Build(t, releases.V050)+"/incusd", shared("incusd-0.5.0"))
	for _, g := range []*guest{one, two} {
		g.sh(`systemctl stop incus.socket incus; rm -rf /var/lib/incus/*; install /share/incusd-0.5.0 $(command -v incusd)
			systemctl start incus.socket incus`)
	}
	one.sh("incus admin init --auto --storage-backend dir")
	one.importTiny()
	one.formCluster("incus network set incusbr0 bridge.mode=overlay", two)
	one.sh("incus launch tiny a --target server1; incus launch tiny b --target server2; " + underlayCounters)
	two.sh(underlayCounters)
	address := one.await("incus list a -f csv -c 4", `^([\d.]+) `)
	one.await("incus list b -f csv -c 4", `^[\d.]+ `)
	two.sh("incus file pull b/bin/busybox /var/tmp/busybox")
	ping := "nsenter -n -t " + two.await("incus info b", `PID: (\d+)`) + " /var/tmp/busybox ping -s 3000 "
	two.sh("systemd-run --collect --unit traffic " + ping + address)
	t.Cleanup(func() { two.sh("systemctl stop traffic") })
	const clearText, forged = "nft list counter inet underlay clear", "nft list counter bridge underlay forged"
	two.await(clearText, "packets [1-9]")
	two.sh(forgeVXLAN)
	one.await(forged, "packets [1-9]")

	// The connection lasts until the file finish exists.
	inB := "nsenter -n -t " + two.await("incus info b", `PID: (\d+)`)
	one.sh("incus file pull a/bin/busybox /var/tmp/busybox; systemd-run --collect --unit sink nsenter -n -t " +
		one.await("incus info a", `PID: (\d+)`) + " /var/tmp/busybox nc -l -p 7000 -e dd of=/var/tmp/received bs=1k")
	two.sh("rm -f /var/tmp/finish; systemd-run --collect --unit source " + inB + " bash -ec 'until exec 3>/dev/tcp/" + address +
		"/7000; do sleep 1; done; until test -e /var/tmp/finish; do head -c 4000 /dev/zero >&3; sleep 1; done; echo finished >&3'")
	one.await("wc -c </var/tmp/received", "^[1-9]")
	two.sh("dpkg --install /share/incusd.deb")
	two.await("incus cluster doctor || true", `ERROR. overlay_unencrypted`)
	one.sh("dpkg --install /share/incusd.deb")
	one.await("incus config get cluster.mesh", "^true$")
	for _, g := range []*guest{one, two} {
		g.await("bridge fdb | grep -o 'dst ..' | sort -u", "^dst fd$")
		g.sh("nft reset counters")
	}
	check := func(links string) {
		t.Helper()
		one.awaitKernelMesh(links)
		two.await(ping+"-c 1 -W 2 "+address, "1 packets received")
		one.says(clearText, "packets 0 ")
		two.says(clearText, "packets 0 ")
	}
	check("UP")
	two.sh("touch /var/tmp/finish")
	one.await("tail -c 9 /var/tmp/received", "^finished$")
	addCloudWitness(one, two)
	check("UP UP UP")

	const keys = "incus cluster mesh -f yaml | grep public_key:"
	one.sh(keys + " >old-keys; incus cluster rotate-key --yes")
	one.await(keys+" | grep -cvFf old-keys", "^3$")
	check("UP UP UP")

	// The library splits a call with more than 32 changes, and a retry makes two for each silent peer.
	one.sh("for n in $(seq 20); do incus cluster add -q silent$n --address 192.0.2.250:$n; done")
	one.sh("sleep 15; nft add counter inet underlay silent; nft add rule inet underlay leaving ip daddr 192.0.2.250 counter name silent")
	one.await("nft list counter inet underlay silent", `packets \d\d`) // the retries still have the endpoints
	one.sh("for n in $(seq 20); do incus cluster revoke-token silent$n; done")

	two.sh("ip link delete $(ip -o link show type wireguard | cut -d: -f2)")
	check("UP UP UP")

	two.sh("systemctl stop incus.socket incus")
	two.await(ping+"-c 1 -W 2 "+address, "1 packets received")
	one.await("incus cluster remove server2 --force --yes; incus cluster list -f csv -c n | xargs", "server1 tiebreaker$")
	two.await(ping+"-c 3 -W 2 "+address, " 0 packets received")
	two.says(clearText, "packets 0 ")
	two.sh("nft flush ruleset; " + forgeVXLAN)
	one.says(forged, "packets 0 ")
}

// cloudBehindRouter creates the namespaces router and cloud on server1. The guests reach the cloud's address 198.51.100.200 only
// through the router's NAT, and the cloud has no route to them.
const cloudBehindRouter = `ip netns add router; ip netns add cloud; sysctl -qw net.ipv4.ip_forward=1
	ip link add uplink up type veth peer lan netns router; ip -n router link add wan up type veth peer eth0 netns cloud
	ip address add 198.51.100.2/25 dev uplink; ip route add 198.51.100.128/25 via 198.51.100.1 src 192.0.2.101
	ip netns exec cloud sh -ec 'ip link set lo up; ip link set eth0 up; ip address add 198.51.100.200/25 dev eth0'
	ip netns exec router sh -ec 'ip link set lan up; sysctl -qw net.ipv4.ip_forward=1
		ip address add 198.51.100.1/25 dev lan; ip address add 198.51.100.129/25 dev wan; ip route add default via 198.51.100.2
		nft "table ip router {
			chain outgoing { type nat hook postrouting priority srcnat; oifname wan masquerade; }
			chain input { type filter hook input priority 0; iifname wan drop; }
		}"'`

const routeToCloud = "ip route replace 198.51.100.128/25 via 192.0.2.101"

// addCloudWitness joins a witness in the namespace cloud to a cluster with a mesh.
func addCloudWitness(one, two *guest) {
	const witness, emulated = "INCUS_DIR=/srv/witness", "INCUS_ELECTION_TIMEOUT=2000"
	for _, g := range []*guest{two, one} {
		g.sh("echo " + emulated + " >/etc/default/incusd; systemctl restart incus; incus admin waitready")
	}
	one.sh(cloudBehindRouter)
	two.sh(routeToCloud)
	one.sh("systemd-run --collect --unit witness --service-type notify -p NetworkNamespacePath=/run/netns/cloud -E " +
		witness + " -E " + emulated + " incusd")
	one.t.Cleanup(func() {
		one.sh("systemctl stop witness; ip link delete uplink; ip netns delete cloud; ip netns delete router")
		two.sh("ip route flush 198.51.100.128/25")
	})
	token := one.await("incus cluster add -q tiebreaker --witness --address 198.51.100.200", `(eyJ\S+)`) // once the restarts are over
	one.sh("ip netns exec cloud env " + witness + " sh -e <<'END'\n" + joinScript("198.51.100.200", token) + "\nEND")
}

func TestMeshJoinsAWitnessBehindNAT(t *testing.T) {
	one, two := newPair(t, "dir", "incus network set incusbr0 bridge.mode=overlay")
	addCloudWitness(one, two)
	one.awaitKernelMesh("UP UP UP")

	one.sh(`incus launch tiny db --target server2; incus exec db -- sh -c 'echo replicated >/marker'
		incus config set db replication.interval=1m replication.failover=auto`)
	one.await("incus replica list -f csv -c ohf", "^server2,server1,PROTECTED$")
	two.control("cut")
	one.await("incus exec db -- cat /marker", "^replicated$")
	two.control("up")
	two.sh(routeToCloud)
	one.awaitKernelMesh("UP UP UP")
	one.await("incus replica list -f csv -c ohf", "^server1,server2,PROTECTED$")
}

// handMadeLink connects the namespace plain to the other guest's, by VXLAN over WireGuard. Its arguments are the guests' numbers.
const handMadeLink = `ip link add wg0 type wireguard; ip address add fd00::%[1]d/64 dev wg0 nodad; ip link set wg0 up mtu 1420
	/share/wg set wg0 listen-port 51820 private-key wg.key peer %[3]s allowed-ips fd00::%[2]d endpoint 192.0.2.10%[2]d:51820
	ip link add plainbr up type bridge; ip netns add plain
	ip link add plainvx master plainbr up mtu 1350 type vxlan id 1 dstport 4790 udpcsum local fd00::%[1]d remote fd00::%[2]d
	ip link add plain0 master plainbr up mtu 1350 type veth peer eth0 mtu 1350 netns plain
	ip -n plain address add 10.203.0.%[1]d/24 dev eth0; ip -n plain link set eth0 up`

// TestMeshCarriesBulkTraffic logs the throughput between containers, and that of a link without a daemon. The two take turns.
func TestMeshCarriesBulkTraffic(t *testing.T) {
	const mebibytes, rounds = 32, 5
	wg, err := exec.LookPath("wg")
	if err != nil {
		t.Fatal(err)
	}
	one, two := newPair(t, "dir", "incus network set incusbr0 bridge.mode=overlay")
	servers.Must(t, "", nil, "cp", wg, shared("wg"))
	one.sh("incus launch tiny a --target server1; incus launch tiny b --target server2")
	one.awaitKernelMesh("UP")
	guests := []*guest{one, two}
	var keys []string
	for _, g := range guests {
		keys = append(keys, g.sh("incus file pull a/bin/busybox /var/tmp/busybox; umask 077; /share/wg genkey >wg.key; /share/wg pubkey <wg.key"))
	}
	for n, g := range guests {
		g.sh(fmt.Sprintf(handMadeLink, n+1, 2-n, keys[1-n]))
		t.Cleanup(func() { g.try("ip netns delete plain; for link in wg0 plainvx plainbr; do ip link delete $link; done") })
	}
	enter := func(name string) string { return "nsenter -n -t " + one.await("incus info "+name, `PID: (\d+)`) }
	paths := []struct{ name, server, client, address string }{
		{"the mesh", enter("a"), enter("b"), one.await("incus list a -f csv -c 4", `^([\d.]+) `)},
		{"the hand-configured link", "ip netns exec plain", "ip netns exec plain", "10.203.0.1"},
	}
	one.await("incus list b -f csv -c 4", `^[\d.]+ `)
	one.sh(fmt.Sprintf("mkdir -p /run/www; head -c %dM /dev/zero >/run/www/file; echo ready >/run/www/ready", mebibytes))
	for n, p := range paths {
		one.sh(fmt.Sprintf("systemd-run --collect --unit www%d %s /var/tmp/busybox httpd -f -h /run/www", n, p.server))
		t.Cleanup(func() { one.try(fmt.Sprint("systemctl stop www", n)) })
		two.await("timeout 5 "+p.client+" /var/tmp/busybox wget -qO- http://"+p.address+"/ready", "^ready$")
	}
	for range rounds {
		for _, p := range paths {
			said := two.sh(fmt.Sprintf(`began=$(date +%%s%%N); test $(%s /var/tmp/busybox wget -qO- http://%s/file | wc -c) = %d
				echo $(($(date +%%s%%N) - began))`, p.client, p.address, mebibytes<<20))
			nanoseconds, _ := strconv.ParseFloat(said, 64)
			t.Logf("%s: %.2f MiB/s", p.name, mebibytes*1e9/nanoseconds)
		}
	}
}
