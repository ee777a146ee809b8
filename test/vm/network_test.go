//go:build vm

package vm

import "testing"

func TestOverlayAndPublishedPorts(t *testing.T) {
	one, two := newPair(t, "dir", "incus network set incusbr0 bridge.mode=overlay")
	one.sh("incus launch tiny a --target server1; incus launch tiny b --target server2")
	address := one.await("incus list b -f csv -c 4", `^([\d.]+) `)
	one.await("incus list a -f csv -c 4", `^[\d.]+ `)
	one.sh(`incus exec b -- sh -c 'cd /root; echo hello >index.html; dd if=/dev/zero of=big bs=1M count=8; busybox httpd -p 80'
		incus config device add b web proxy listen=tcp:192.0.2.102:8090 connect=tcp:127.0.0.1:80
		incus network forward create incusbr0 192.0.2.50
		incus network forward port add incusbr0 192.0.2.50 tcp 80 ` + address)
	gateway := one.await("incus network get incusbr0 ipv4.address", `^([\d.]+)/`)
	inA := "nsenter -n -t " + one.await("incus info a", `PID: (\d+)`) + " /var/tmp/busybox "
	one.sh("incus file pull a/bin/busybox /var/tmp/busybox")
	check := func() {
		t.Helper()
		one.await(inA+"nslookup -type=a b.incus "+gateway, "Address: "+address)
		one.await("timeout 60 "+inA+"wget -qO- http://"+address+"/big | wc -c", "^8388608$")
		one.await(inA+"ping -c 1 -W 2 192.0.2.102", "1 packets received") // needs NAT
		one.await("timeout 5 /var/tmp/busybox wget -qO- http://192.0.2.102:8090", "^hello$")
		one.await("timeout 5 "+inA+"wget -qO- http://192.0.2.50", "^hello$")
	}
	check()
	two.says("ip -o address", ` 192\.0\.2\.50/32 `)
	one.await("incus cluster doctor | grep -cE 'tunnel_|firewall_|^Error:'", "^0$")

	two.sh("systemctl restart nftables")
	check()
	two.sh("systemctl kill --kill-whom=main --signal=KILL incus")
	check()

	two.await("incus list b -f csv -c s", "RUNNING")
	one.sh("incus delete --force a b; incus profile device remove default eth0; incus network delete incusbr0; incus config unset cluster.mesh")
	two.await("{ nft list ruleset; ip -o address; ip -o link; pgrep -a dnsmasq; } | grep -cE 'incus|vxlan| iv[a-z]|192.0.2.50/'", "^0$")
}
