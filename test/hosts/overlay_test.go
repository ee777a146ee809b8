package hosts

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// twoMembers returns a cluster with the image tiny and the standard bridge br0.
func twoMembers(t *testing.T) (one, two *host) {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft", "bridge")
	l := newLab(t)
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	one, two = l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	one.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable server1; incus storage create local dir
		incus network create br0 ipv4.address=10.9.0.1/24 ipv4.nat=true ipv6.address=fd42::1/64
		incus profile device add default root disk path=/ pool=local; incus image import --alias tiny `+servers.TinyImage(t), "")
	two.feed(fmt.Sprintf("cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %q}", one.token("server2")), "admin", "init", "--preseed")
	t.Cleanup(func() {
		for _, h := range []*host{one, two} {
			if h.daemon == nil {
				h.start()
			}
		}
		one.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
	})
	return one, two
}

func TestBridgeBecomesAnOverlayUnderRunningContainers(t *testing.T) {
	one, two := twoMembers(t)
	one.sh(clearText+`; incus network set br0 ipv4.dhcp.ranges=10.9.0.10-10.9.0.10
		incus launch tiny a -n br0 --target server1; incus launch tiny b -n br0 --target server2`, "")
	one.addressOf("a")
	one.addressOf("b")
	one.sh("incus network set br0 ipv4.dhcp.ranges=; ! incus network set br0 bridge.mode=overlay", `"10.9.0.10" already .*"[ab]".* conflicts with instance "[ab]"`)
	one.sh("incus stop -f b; incus network set br0 bridge.mode=overlay; incus start b", "")
	b := one.addressOf("b")
	one.sh("incus network list-leases br0 -f csv", `(?s)a,[^\n]*,10.9.0.10,DYNAMIC,server1.*server2.host,`)
	one.sh("incus network list-allocations -f csv", "/1.0/instances/b,"+b+"/32")
	one.await("incus exec a -- cat /sys/class/net/eth0/mtu; incus exec b -- cat /sys/class/net/eth0/mtu", "^1450\n1450$")
	one.await("incus exec a -- ping -c1 -w1 -s 4000 "+b, " 0% packet loss")
	b6 := one.sh("incus network list-leases br0 -f csv | grep ^b, | grep -o 'fd42[^,]*'", "^fd42::")
	one.await("incus exec a -- ping -c1 -w1 "+b6, " 0% packet loss")

	// The data path works without any daemon, and the next ones adopt dnsmasq.
	dnsmasq := fmt.Sprint(one.processes(), two.processes())
	two.stop()
	one.kill()
	one.sh("busybox ping -c1 -w20 "+b+"; busybox ping -c1 -w20 "+b6, "")
	two.sh("busybox ping -c1 -w20 10.9.0.10", "")
	if got := one.resolve("b.incus"); !strings.Contains(got, b) || !strings.Contains(got, b6) {
		t.Errorf("b.incus is %q, want %s and %s", got, b, b6)
	}
	one.start()
	two.start()
	one.await("incus network set br0 user.a=b && echo set", "set$")
	if now := fmt.Sprint(one.processes(), two.processes()); now != dnsmasq {
		t.Errorf("dnsmasq was\n%s\nand is\n%s", dnsmasq, now)
	}

	// A tunnel follows its address and its port.
	two.sh("ip address add 192.0.2.202/24 dev eth0; ! incus network set br0 overlay.address=192.0.2.9 --target server2", "No interface")
	two.sh("incus network set br0 overlay.address=192.0.2.202 --target server2; incus network set br0 overlay.port=4800 bridge.mtu=1400", "")
	one.await("bridge fdb | grep -o 'dst [0-9.]*' | uniq", `^dst 192.0.2.202$`)
	one.await("incus exec b -- ping -c1 -w1 -s 4000 10.9.0.10", " 0% packet loss")
	rules := one.sh("nft list ruleset | sort", "udp dport 4800")
	one.sh("nft flush ruleset", "")
	one.await("nft list ruleset | sort", "^"+regexp.QuoteMeta(rules)+"$")

	// A released address is leased to the next container, and its name is gone.
	one.sh("incus delete -f a; incus create tiny c -n br0 --target server1; incus config device set c eth0 ipv4.address=10.9.0.10; incus start c", "")
	one.addressOf("c")
	two.eventually("only c resolves", func() error {
		if a, c := two.resolve("a.incus"), two.resolve("c.incus"); a != "" || !strings.Contains(c, "10.9.0.10") {
			return fmt.Errorf("a is %q, and c is %q", a, c)
		}
		return nil
	})
	one.await("incus exec c -- ping -c1 -w1 "+b, " 0% packet loss")

	one.sh("incus network set br0 bridge.mode=standard bridge.mtu= overlay.port=; incus exec b -- cat /sys/class/net/eth0/mtu", "^1500$")
	two.sh("! (ip -o link; nft list ruleset) | grep -E 'iv[xhp]|tun(in|fwd|raw)'", "^$")
	one.sh("incus network set br0 bridge.mode=overlay; incus network list-leases br0 -f csv", "b,[^\n]*,"+b+",DYNAMIC")
	one.sh("incus delete -f b c; incus network delete br0", "")
	for _, h := range []*host{one, two} {
		h.sh("ip -o link | cut -d' ' -f2 | cut -d@ -f1; nft list ruleset", "^lo:\neth0$")
		if left := h.processes(); len(left) > 0 {
			t.Errorf("%s has %v", h.name, left)
		}
	}
}

func TestConflictsOfCopiesAndMovesOnAnOverlay(t *testing.T) {
	one, _ := twoMembers(t)
	one.sh(`incus network set br0 bridge.mode=overlay; incus profile device add default eth0 nic network=br0
		incus profile device add default web proxy listen=tcp:0.0.0.0:8080 connect=tcp:127.0.0.1:80
		incus launch tiny a -d eth0,ipv4.address=10.9.0.7 --target server1; incus launch tiny b --target server2`, "")

	// A move to a member where the port is taken does not interrupt the container.
	pid := one.initOf("a")
	one.sh("! incus move a --target server2 --stateless --refresh", "cannot run on member .*0.0.0.0:8080")
	if one.initOf("a") != pid {
		t.Error("the refused move has restarted the container")
	}

	one.sh("incus profile device remove default web; incus copy a c --target server1; incus move c --target server2", "")
	one.sh("! incus start c", `IP address "10.9.0.7" already defined on another NIC`)
	one.sh("incus delete -f a; incus start c", "")
	if got := one.addressOf("c"); got != "10.9.0.7" {
		t.Errorf("the copy has %s", got)
	}

	// A conflict does not name an instance of another project.
	one.sh(`incus project create p -c features.profiles=false -c features.images=false; incus create tiny d --project p
		incus config device override d eth0 ipv4.address=10.9.0.7 --project p || true; incus delete d --project p`, "used by an instance in another project")
}
