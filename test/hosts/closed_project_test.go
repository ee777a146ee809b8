package hosts

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

// requireClosed fails if one of some commands succeeds. They run concurrently, because each may wait for its timeout.
func (h *host) requireClosed(commands ...string) {
	h.t.Helper()
	problems := make([]error, len(commands))
	var senders sync.WaitGroup
	for n, command := range commands {
		senders.Go(func() {
			if output, _ := h.try(command + " >/dev/null || echo closed"); !strings.HasPrefix(output, "closed") {
				problems[n] = fmt.Errorf("%s prints %q", command, output)
			}
		})
	}
	senders.Wait()
	h.must(errors.Join(problems...))
}

// The project default is the tenant, with the containers red and mate on the bridge br0, and far on the overlay ov0 of server2. The
// project other has near on br0, and remote on ov0 of server2.
//
//test:long
func TestRestrictedProjectReachesOnlyItselfAndTheOutside(t *testing.T) {
	one, two := twoMembers(t)
	outside := one.outside()
	for n, h := range []*host{one, two} {
		server := h.command(t.Context(), "busybox", "httpd", "-f", "-p", "80", "-h", outside.state)
		h.must(h.launch(server))
		t.Cleanup(func() { _ = server.Wait() }) // killed with the test's context
		h.sh(fmt.Sprintf("ip address add 2001:db8::10%d/64 dev eth0 nodad; ip route add default via 192.0.2.1", n+1), "")
	}
	two.sh("ip address add 192.0.2.202/24 dev eth0", "")
	one.sh(`incus network set br0 ipv4.address=10.9.0.1/25 ipv4.dhcp.ranges=10.9.0.50-10.9.0.90 ipv6.nat=true
		incus network create ov0 bridge.mode=overlay ipv4.address=10.9.0.129/25 ipv4.nat=true ipv6.address=fd43::1/64
		incus project create other -c features.images=false -c features.profiles=false; incus project switch other
		incus launch tiny near -n br0 --target server1; incus launch tiny remote -n ov0 --target server2`, "")
	t.Cleanup(func() { one.await("incus delete --force near remote --project other && echo deleted", "deleted$") })
	two.incus("project", "switch", "other")
	near, remote := one.serveWeb("near"), two.serveWeb("remote")
	address6 := func(name string) string {
		return "[" + one.await("incus list -f csv -c 6 "+name+" | grep -o -m1 'fd4[0-9a-f:]*'", "^fd4") + "]"
	}
	near6, remote6 := address6("near"), address6("remote")
	two.incus("project", "switch", "default")
	one.sh(`incus project switch default; incus launch tiny red -n br0 --target server1; incus launch tiny mate -n br0 --target server1
		incus launch tiny far -n ov0 --target server2`, "")
	red, mate, far := one.serveWeb("red"), one.serveWeb("mate"), two.serveWeb("far")
	one.await(red.enter+"ip -6 route", "default")

	forbidden := []string{
		near.address, near6, remote.address, remote6,
		"10.9.0.1", "[fd42::1]", "10.9.0.129", "192.0.2.101", "192.0.2.102", "192.0.2.202", "[2001:db8::101]", "[2001:db8::102]",
	}
	probes := func(from webServer) (commands []string) {
		for _, address := range forbidden {
			commands = append(commands, from.enter+"timeout 2 busybox wget -qO- http://"+address+"/cgi-bin/peer")
		}
		return append(commands, from.enter+"busybox ping -c1 -W2 192.0.2.101", from.enter+"busybox ping -c1 -W2 "+remote.address)
	}
	for _, probe := range probes(red) {
		one.await(probe+" && echo open", "open$")
	}
	ns, err := netns.GetFromPid(one.initOf("red"))
	one.must(err)
	defer ns.Close()
	var earlier net.Conn
	one.must((&site{ns: ns}).do(func() error {
		earlier, err = net.DialTimeout("tcp", near.address+":80", waitTimeout)
		return err
	}))
	defer earlier.Close()
	one.sh("incus project set default restricted=true restricted.cluster.target=allow", "")
	one.must(earlier.SetDeadline(time.Now().Add(2 * time.Second)))
	fmt.Fprint(earlier, "GET /cgi-bin/peer HTTP/1.0\r\n\r\n")
	if response, _ := io.ReadAll(earlier); len(response) > 0 {
		t.Errorf("a connection from before the restriction gets %q", response)
	}
	one.await("nft list ruleset", "192.0.2.202") // server2 has reported it
	one.requireClosed(probes(red)...)
	two.requireClosed(probes(far)[2:]...) // on server2, the addresses of near are unused

	for address, name := range map[string]string{
		mate.address: "mate", address6("mate"): "mate", far.address: "far", address6("far"): "far", "192.0.2.1": "outside",
	} {
		one.await(red.enter+fetch(address), "^"+name+" ")
	}
	one.sh(red.enter+"busybox ping -c1 -w5 10.9.0.1; "+red.enter+"busybox nslookup -type=a mate.incus 10.9.0.1", mate.address)
	one.sh(fetch(red.address)+"; "+fetch(far.address), "(?s)^red .*far ")
	one.sh("incus network forward port add ov0 192.0.2.101 tcp 8080 far 80 --create --target server1", "")
	outside.await(fetch("192.0.2.101:8080"), "^far ")

	// The neighbor keeps its freedom, and the tenant cannot take an address.
	one.sh(near.enter+"ip address add 10.9.0.125/25 dev eth0; "+near.enter+"busybox ping -c1 -w5 -I 10.9.0.125 10.9.0.1", "")
	one.await(near.enter+fetch(remote.address), "^remote ")
	one.sh(mate.enter+"ip address add 10.9.0.126/25 dev eth0", "")
	one.requireClosed(mate.enter+"busybox ping -c1 -W2 -I 10.9.0.126 10.9.0.1", "busybox ping -c1 -W2 10.9.0.126")
	one.sh("! incus config device set mate eth0 ipv4.address="+near.address, "")

	// A hot-plugged NIC, a restart of the daemon after a flush, a move, and an ACL that allows everything.
	one.sh("incus config device remove mate eth0; incus config device add mate eth0 nic network=ov0 name=eth0", "")
	mate.address = one.await("incus network list-leases ov0 -f csv | grep ^mate, | grep -o -m1 '10.9.0.[0-9]*'", "^10.9")
	one.sh(mate.enter+"ip link set eth0 up; "+mate.enter+"ip address replace "+mate.address+"/25 dev eth0; "+
		mate.enter+"ip route replace default via 10.9.0.129", "")
	one.await(mate.enter+fetch(far.address), "^far ")
	one.requireClosed(probes(mate)...)
	one.kill()
	one.requireClosed(probes(red)...)
	one.sh("nft flush ruleset", "")
	one.start()
	one.await("nft list ruleset", "confined")
	one.await(red.enter+fetch("192.0.2.1"), "^outside ")
	one.requireClosed(probes(red)...)
	one.await("incus stop --force far 2>&1; incus move far --target server1 && incus start far && echo moved", "moved$")
	far = one.serveWeb("far")
	one.await(far.enter+fetch(red.address), "^red ")
	one.requireClosed(probes(far)...)
	one.sh(`incus network acl create open; for d in ingress egress; do incus network acl rule add open $d action=allow; done
		incus network set ov0 security.acls=open`, "")
	one.await(far.enter+fetch(red.address), "^red ")
	one.requireClosed(probes(far)...)
	one.sh("! incus cluster doctor -f json | grep -E 'firewall_blocks|acl_unenforced|project_open'", "")

	one.sh("incus project set default restricted.networks.access=br0,ov0", "")
	one.sh(red.enter+fetch(near.address)+"; "+red.enter+fetch("192.0.2.102"), "(?s)^near .*outside ")
	one.sh("incus cluster doctor 2>&1 || true", "project_open.*default.*br0, ov0")
}

// The project default is the tenant, with red on the bridge br0, far on the overlay ov0, and web on the overlay ov1, which has an
// ACL. The project other has near, remote and service on the same networks. Those on br0 run on server1, and the others on server2.
//
//test:long
func TestConfinedNICsBesideACLsAndForwards(t *testing.T) {
	one, two := twoMembers(t)
	outside := one.outside()
	one.sh(`incus network acl create front; for d in ingress egress; do incus network acl rule add front $d action=allow; done
		incus network set br0 ipv4.address=10.9.0.1/25
		incus network create ov0 bridge.mode=overlay ipv4.address=10.9.0.129/26 ipv4.nat=true ipv6.address=none
		incus network create ov1 bridge.mode=overlay ipv4.address=10.9.0.193/26 ipv4.nat=true ipv6.address=none security.acls=front
		incus project create other -c features.images=false -c features.profiles=false; incus project switch other
		incus launch tiny near -n br0 --target server1; incus launch tiny remote -n ov0 --target server2
		incus launch tiny service -n ov1 --target server2
		incus network forward port add ov1 192.0.2.101 tcp 81 service 80 --create --target server1`, "")
	t.Cleanup(func() {
		one.await("incus delete --force near remote service --project other && echo deleted", "deleted$")
	})
	two.incus("project", "switch", "other")
	near, remote, service := one.serveWeb("near"), two.serveWeb("remote"), two.serveWeb("service")
	two.incus("project", "switch", "default")
	one.sh(`mac=$(incus config get near volatile.eth0.hwaddr); incus project switch default
		incus launch tiny red -n br0 --target server1; incus launch tiny far -n ov0 -d eth0,hwaddr=$mac --target server2
		incus launch tiny web -n ov1 --target server2
		incus network forward port add ov1 192.0.2.101 tcp 80 web --target server1`, "")
	red, far, web := one.serveWeb("red"), two.serveWeb("far"), two.serveWeb("web")
	linkLocal := one.await(near.enter+"ip -6 address show dev eth0 | grep -o 'fe80[0-9a-f:]*'", "^fe80")
	pingNear := red.enter + "busybox ping -6 -c1 -W2 " + linkLocal + "%eth0"
	one.await(pingNear, " 0% packet loss")
	one.sh("incus project set default restricted=true restricted.cluster.target=allow", "")

	t.Log("the link-local address of far does not open near, which has the same one on another bridge")
	one.requireClosed(pingNear, red.enter+"busybox ping -c1 -W2 "+service.address)

	t.Log("routed traffic within each project")
	one.await(red.enter+fetch(web.address), "^web ")
	one.await(near.enter+fetch(service.address), "^service ")
	two.await(far.enter+fetch(web.address), "^web ")
	two.await(web.enter+fetch(far.address), "^far ")
	two.await(remote.enter+fetch(service.address), "^service ")
	two.await(service.enter+fetch(remote.address), "^remote ")

	t.Log("a neighbor of a confined NIC cannot send from an address of the network with the ACL")
	const pings = "awk '/^Icmp: [0-9]/ { print $10 }' /proc/net/snmp"
	for h, neighbor := range map[*host]webServer{one: near, two: remote} {
		before := two.sh(web.enter+pings, "")
		h.sh(neighbor.enter+"ip address add "+service.address+"/32 dev lo", "")
		h.requireClosed(neighbor.enter + "busybox ping -c2 -W1 -I " + service.address + " " + web.address)
		two.sh(web.enter+pings, "^"+before+"$")
		h.sh(neighbor.enter+"ip address delete "+service.address+"/32 dev lo", "")
	}

	t.Log("a rule on the client holds for a confined target, and for a confined client")
	outside.await(fetch("192.0.2.101"), "^web ")
	one.await(red.enter+fetch("192.0.2.101:81"), "^service ")
	two.await(far.enter+fetch("192.0.2.101:81"), "^service ")
	one.sh("incus network acl rule add front ingress action=reject source=192.0.2.1", "")
	outside.sh(reach("192.0.2.101"), "refused")
	one.sh(near.enter+fetch("192.0.2.101"), "^web ")
	rejectRed := "incus network acl rule add front ingress action=reject source=" + red.address
	one.sh("! "+rejectRed, "own address")
	one.sh("incus network forward delete ov1 192.0.2.101; incus network forward port add ov1 192.0.2.50 tcp 81 "+service.address+" 80 --create", "")
	one.await(red.enter+fetch("192.0.2.50:81"), "^service ")
	one.sh(rejectRed, "")
	one.sh(red.enter+reach("192.0.2.50:81"), "refused")
	one.sh(red.enter+reach(web.address), "refused")

	t.Log("without NAT, the packets of the network with the ACL cross the other overlay with their own source")
	one.sh("incus network set ov1 ipv4.nat=false; incus stop --force far; incus move far --target server1; incus start far", "")
	far = one.serveWeb("far")
	two.await(web.enter+fetch(far.address), seen("far", web.address))
	two.await(service.enter+fetch(remote.address), seen("remote", service.address))
}
