package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// service makes a container serve /root at every boot, and count its shutdowns in /root/shutdowns, which a move has to
// transfer after the last pre-copy.
const service = `dd if=/dev/urandom of=/root/data bs=1k count=256; : >/root/shutdowns
echo "::respawn:/bin/busybox httpd -f -p 80 -h /root" >>/etc/inittab
echo "::shutdown:/bin/sh -c \"echo >>/root/shutdowns\"" >>/etc/inittab
kill -HUP 1`

// TestRollingRebootKeepsDataAddressesAndForwards follows docs/how-to/maintenance.md with 30 real containers.
//
//test:long
func TestRollingRebootKeepsDataAddressesAndForwards(t *testing.T) {
	const each = "for n in $(seq 10 39); do "
	n := newOverlayCluster(t)
	one := n.members[0]
	t.Cleanup(func() {
		startAll(n.members...)
		one.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
	})
	for i := 10; i < 40; i++ {
		name, home := fmt.Sprint("c", i), n.members[i%3]
		home.incus("launch", "tiny", name, "-n", "br0", "-s", "local", "--target", home.name)
	}
	for i := 10; i < 40; i++ {
		name, home := fmt.Sprint("c", i), n.members[i%3]
		home.incus("network", "forward", "create", "br0", fmt.Sprint("192.0.2.", i), "target_address="+home.addressOf(name))
		if i%2 == 0 { // /root on a custom volume
			home.sh(fmt.Sprintf(`incus storage volume create local %s --target %s; incus storage volume attach local %[1]s %[1]s /mnt
				incus exec %[1]s -- busybox cp /root/configure /mnt; incus config device set %[1]s %[1]s path=/root`, name, home.name), "")
		}
		home.incus("exec", name, "--", "sh", "-ec", service)
	}
	const (
		instances = "incus list -f csv -c n4 | grep eth0"
		fetchAll  = each + "timeout 5 busybox wget -qO- http://192.0.2.$n/%s | %s; done | xargs"
	)
	addresses, checksums := one.sh(instances, ""), one.sh(each+"incus file pull c$n/root/data - | md5sum; done | xargs", "")
	var shutdowns [30]int
	// check requires that the containers of a member have been restarted once more, and that each forward serves its data.
	check := func(via *host, member int) {
		t.Helper()
		for i := range shutdowns {
			if (10+i)%3 == member {
				shutdowns[i]++
			}
		}
		n.client.await(fmt.Sprintf(fetchAll, "data", "md5sum"), "^"+checksums+"$")
		n.client.sh(fmt.Sprintf(fetchAll, "shutdowns", "wc -l"), "^"+strings.Trim(fmt.Sprint(shutdowns), "[]")+"$")
		if got := via.sh(instances, ""); got != addresses {
			t.Fatalf("the addresses are\n%s\nand were\n%s", got, addresses)
		}
	}

	for i := len(n.members) - 1; i >= 0; i-- { // the leader last
		h, via := n.members[i], n.members[(i+1)%len(n.members)]
		via.await("incus cluster doctor && echo healthy", "healthy$")
		via.sh("incus cluster evacuate "+h.name+" --dry-run | grep -c '| migrate '", "^10$")
		via.incus("cluster", "evacuate", h.name, "--force")
		h.sh("incusd shutdown", "")
		h.stop()
		h.sh("nft flush ruleset; ip -br link | cut -d' ' -f1 | cut -d@ -f1 | grep -vx -e lo -e eth0 | xargs -rn1 ip link delete || true", "")
		check(via, i)
		h.start()
		via.sh("incus cluster restore "+h.name+" --force; incus list -f csv -c sL | grep -c RUNNING,"+h.name, "10$")
		via.await("incus cluster role explain | grep -c -e 'about to' -e although", "^0$")
		check(via, i)
	}
}

// A dir pool does not know the sizes of its volumes.
func TestEvacuationAddsUpTheSpaceOfItsInstances(t *testing.T) {
	one, _ := twoMembers(t)
	small := filepath.Join(one.dir, "small")
	one.must(os.Mkdir(small, 0o711))
	one.must(syscall.Mount("tmpfs", small, "tmpfs", 0, "size=32m"))
	one.sh("incus storage create small dir --target server1; incus storage create small dir --target server2 source="+small+"; incus storage create small dir", "")
	t.Cleanup(func() {
		one.await("incus list -f csv -c n | xargs -r incus delete --force; incus storage delete small", "deleted$")
		one.must(syscall.Unmount(small, 0))
	})
	one.sh("for c in a b c; do incus create tiny $c -s small --target server1; head -c 10M /dev/urandom | incus file push - $c/data; done", "")
	one.sh("incus cluster evacuate server1 --dry-run --format csv", `a,migrate.*\n.*b,migrate.*\n.*c,stop.*not enough space in storage pool`)
	one.sh("incus cluster evacuate server1 --force; incus list -f csv -c nL | xargs", "a,server2 b,server2 c,server1")
}
