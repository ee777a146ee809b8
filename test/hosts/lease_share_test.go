package hosts

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"
)

// sendFrom sends datagrams through eth0 of the container with that init process.
func (h *host) sendFrom(pid int, from, to string, payloads ...[]byte) {
	h.t.Helper()
	ns, err := netns.GetFromPid(pid)
	h.must(err)
	defer ns.Close()
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.BindToDevice(int(fd), "eth0") }) // without it, sending fails
	}}
	h.must((&site{ns: ns}).do(func() error {
		target, err := net.ResolveUDPAddr("udp", to)
		if err != nil {
			return err
		}
		conn, err := config.ListenPacket(h.t.Context(), "udp", from)
		if err != nil {
			return err
		}
		defer conn.Close()
		for _, payload := range payloads {
			_, _ = conn.WriteTo(payload, target) // a veth reports a drop
		}
		return nil
	}))
}

// dhcpRequest returns a request for 10.9.0.N from a client whose identifier derives from N.
func dhcpRequest(hardwareType byte, mac net.HardwareAddr, n byte) []byte {
	header := make([]byte, 236)
	copy(header, []byte{1, hardwareType, 6, 0, 0, 0, 0, n})
	copy(header[28:], mac)
	return append(header, 99, 130, 83, 99, 53, 1, 3, 54, 4, 10, 9, 0, 1, 50, 4, 10, 9, 0, n, 61, 3, 0, 'c', n, 255)
}

// dhcp6Solicit returns a Solicit with rapid commit, from a client whose identifier derives from n.
func dhcp6Solicit(n byte) []byte {
	return []byte{1, 0, 0, n, 0, 1, 0, 10, 0, 3, 0, 1, 2, 0, 0, 0, 0, n, 0, 14, 0, 0, 0, 3, 0, 12, 0, 0, 0, n, 0, 0, 0, 0, 0, 0, 0, 0}
}

// The bridge has twelve dynamic addresses. The project default is the tenant, and shares the bridge with blue.
func TestProjectWithFiltersCannotTakeAllLeasesOfABridge(t *testing.T) {
	h := withContainers(t)
	h.sh(`incus network set br0 ipv4.dhcp.ranges=10.9.0.10-10.9.0.21 ipv6.address=fd42::1/64
		incus project create blue -c features.images=false -c features.profiles=false
		incus project set default restricted=true restricted.networks.access=br0 restricted.networks.filtering=false
		incus launch tiny red -n br0`, "")
	h.addressOf("red")
	mac, err := net.ParseMAC(h.sh("incus config get red volatile.eth0.hwaddr", ":"))
	h.must(err)
	requestAll := func(hardwareType byte, chaddr func(n byte) net.HardwareAddr, padding int) {
		red := h.initOf("red")
		for n := byte(10); n <= 21; n++ {
			h.sendFrom(red, "0.0.0.0:0", "255.255.255.255:67", append(dhcpRequest(hardwareType, chaddr(n), n), make([]byte, padding)...))
		}
	}
	own := func(byte) net.HardwareAddr { return mac }
	foreign := func(n byte) net.HardwareAddr { return net.HardwareAddr{2, 0, 0, 0, 0, n} }
	leaseFile := h.state + "/networks/br0/dnsmasq.leases"
	requireLeases := func(prefix string, want int) {
		t.Helper()
		h.eventually(fmt.Sprint(want, " leases in ", prefix), func() error {
			leases := h.sh("cat "+leaseFile, "")
			isOther := func(word string) bool { return !strings.HasPrefix(word, prefix) }
			if len(slices.DeleteFunc(strings.Fields(leases), isOther)) != want {
				return fmt.Errorf("the leases are:\n%s", leases)
			}
			return nil
		})
	}

	// Without filters, one container takes every address. With them, the container keeps one.
	requestAll(1, own, 0)
	requireLeases("10.9.0.", 12)
	h.sh("incus project unset default restricted.networks.filtering", "")
	requireLeases("10.9.0.", 1)
	h.sh("incus restart --force red", "")
	address := h.addressOf("red")
	server := h.sh("cat "+h.state+"/networks/br0/dnsmasq.process", "")
	requestAll(1, own, 0)
	requestAll(6, own, 0)
	requestAll(1, foreign, 0)
	requestAll(1, foreign, 2000)
	h.sh("incus launch tiny blue -n br0 --project blue", "") // dnsmasq answers it after those requests
	t.Cleanup(func() { h.incus("delete", "--force", "blue", "--project", "blue") })
	h.await("incus list -f csv -c 4 --project blue", "^10.9.0.")
	requireLeases("10.9.0.", 2)
	h.sh("incus exec red -- ping -c1 -w5 -I "+address+" 10.9.0.1", "")

	// A new MAC address replaces the lease, and further NICs end at the share.
	for n := range 3 {
		next := fmt.Sprint("02:00:00:00:01:0", n)
		h.sh("incus config device set red eth0 hwaddr="+next+"; incus restart --force red", "")
		h.await("cat "+leaseFile, next+" 10.9.0.")
		requireLeases("10.9.0.", 2)
	}
	h.sh("incus create tiny red2 -n br0; incus create tiny red3 -n br0; ! incus create tiny red4 -n br0", "share of 3 NICs")
	h.sh("incus launch tiny red4; ! incus config device add red4 eth0 nic network=br0", "share of 3 NICs")
	if now := h.sh("cat "+h.state+"/networks/br0/dnsmasq.process", ""); now != server {
		t.Errorf("dnsmasq was restarted: process %s, then %s", server, now)
	}

	// Stateful DHCPv6 is enabled while the tenant's container runs.
	h.sh("incus network set br0 ipv6.dhcp.stateful=true ipv6.dhcp.ranges=fd42::d:0-fd42::d:ff", "")
	h.await("incus exec red -- ip -6 address show dev eth0", "fe80::.* scope link *\n")
	h.sendFrom(h.initOf("red"), "[::]:0", "[ff02::1:2]:547", dhcp6Solicit(1), append(dhcp6Solicit(2), make([]byte, 2000)...))
	blue, err := strconv.Atoi(h.sh("incus list -f csv -c p --project blue", ""))
	h.must(err)
	h.eventually("blue has a DHCPv6 lease", func() error {
		h.sendFrom(blue, "[::]:0", "[ff02::1:2]:547", dhcp6Solicit(3))
		_, err := h.try("grep fd42::d: " + leaseFile)
		return err
	})
	requireLeases("fd42::d:", 1)
}
