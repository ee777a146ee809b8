package hosts

import (
	"strings"
	"testing"
)

func TestForwardOnABridgeDoesNotFollowALeaseToAnotherContainer(t *testing.T) {
	h := withContainers(t)
	client := h.outside()
	h.sh("incus network set br0 ipv4.dhcp.ranges=10.9.0.10-10.9.0.10; incus launch tiny web -n br0", "")
	h.serveWeb("web")
	h.sh("incus network forward port add br0 192.0.2.101 tcp 80 web --create", "")
	// ask requests the target address from DHCP, and prints the result.
	ask := func(name string) string {
		return "incus exec " + name + " -- busybox udhcpc -i eth0 -r 10.9.0.10 -f -n -q -t 2 -T 1 -s /bin/true 2>&1 || true"
	}
	const obtained, none = "lease of 10.9.0.10 obtained", "no lease"
	h.await(ask("web"), obtained)

	t.Log("the lease of a stopped container expires")
	h.sh("incus stop --force web", "")
	h.stop()
	h.sh(`dir=$INCUS_DIR/networks/br0; test -s $dir/dnsmasq.leases; : > $dir/dnsmasq.leases`, "")
	h.start()
	h.sh("incus network set br0 ipv4.dhcp.expiry=2h; incus launch tiny other -n br0", "") // the change restarts dnsmasq
	h.sh(ask("other"), none)
	h.sh("incus start web", "")
	h.serveWeb("web")
	client.await(fetch("192.0.2.101"), "^web ")

	t.Log("the container is deleted")
	mac := strings.TrimSpace(h.incus("config", "get", "web", "volatile.eth0.hwaddr"))
	h.sh("incus delete --force web", "")
	h.await("cat $INCUS_DIR/networks/br0/dnsmasq.leases", "^$")
	h.sh(ask("other"), none)
	h.sh("incus network acl create any; ! incus launch tiny filtered -n br0 -d eth0,security.acls=any", "No free address")
	h.sh("incus delete filtered; incus project create shop -c features.images=false -c features.profiles=false", "")
	const static = "incus launch tiny next -n br0 -d eth0,ipv4.address=10.9.0.10"
	h.sh("! "+static+" --project shop", "reserved for another project")

	t.Log("its MAC address serves only its own project")
	for _, setting := range []string{"-d eth0,hwaddr=", "-c volatile.eth0.hwaddr="} {
		h.sh("! incus launch tiny thief -n br0 --project shop "+setting+mac, "MAC address .* is reserved for another project")
		h.sh("incus delete thief --project shop", "")
	}
	h.sh("incus launch tiny heir -n br0 -d eth0,hwaddr="+mac, "")
	h.serveWeb("heir")
	client.await(fetch("192.0.2.101"), "^heir ")
	h.sh("incus delete --force heir", "")

	t.Log("a static address of the same project takes it, and the removal of the forward releases it")
	h.sh(static, "")
	h.serveWeb("next")
	client.await(fetch("192.0.2.101"), "^next ")
	h.sh("incus delete --force next; incus network forward delete br0 192.0.2.101", "")
	h.await(ask("other"), obtained)
}
