package hosts

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/test/internal/servers"
)

// highLeases keeps the leases of br0, which depend on random MAC addresses, apart from the addresses that a test assigns later.
const highLeases = "ipv4.dhcp.ranges=10.9.0.100-10.9.0.120"

// withContainers is a host that runs containers of the image tiny on the bridge br0.
func withContainers(t *testing.T) *host {
	t.Helper()
	l := newLab(t)
	h := l.host("server1", "192.0.2.101")
	for _, tool := range []string{"dnsmasq", "lxc-start", "busybox", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	l.must(os.Chmod(l.dir, 0o711)) // as /var/lib: the DHCP server has no rights of root
	h.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	h.incus("storage", "create", "local", "dir")
	h.incus("profile", "device", "add", "default", "root", "disk", "path=/", "pool=local")
	h.incus("network", "create", "br0", "ipv4.address=10.9.0.1/24", "ipv6.address=none")
	t.Cleanup(func() {
		if h.daemon == nil {
			h.start()
		}
		if names := strings.Fields(h.incus("list", "-f", "csv", "-c", "n")); len(names) > 0 {
			h.incus(append([]string{"delete", "--force"}, names...)...)
		}
	})
	return h
}

// addressOf waits until a container has an IPv4 address on br0, and returns it.
func (h *host) addressOf(container string) string {
	h.t.Helper()
	var address string
	h.eventually(container+" has an address", func() error {
		listed := h.incus("list", container, "-f", "csv", "-c", "4")
		address, _, _ = strings.Cut(listed, " ")
		if !strings.HasPrefix(address, "10.9.0.") {
			return fmt.Errorf("it has %q", listed)
		}
		return nil
	})
	return address
}

// resolve returns what the DNS server of br0 says.
func (h *host) resolve(name string) string {
	said, _, _ := h.exec("", "busybox", "nslookup", name, "10.9.0.1")
	_, answer, _ := strings.Cut(said, "Name:")
	return answer
}

func TestContainerIsFoundByItsNameUntilItIsDeleted(t *testing.T) {
	h := withContainers(t)
	h.incus("network", "set", "br0", highLeases)
	h.incus("launch", "tiny", "web1", "-n", "br0")
	address := h.addressOf("web1")
	if got := h.resolve("web1.incus"); !strings.Contains(got, address) {
		t.Errorf("web1.incus is %q, and the container has %s", got, address)
	}
	h.incus("create", "tiny", "web2", "-n", "br0")
	h.incus("config", "device", "set", "web2", "eth0", "ipv4.address=10.9.0.77")
	h.incus("start", "web2")
	if got := h.addressOf("web2"); got != "10.9.0.77" {
		t.Errorf("web2 has %s", got)
	}
	if said, _, err := h.exec("", "incus", "exec", "web1", "--", "ping", "-c", "1", "-w", "5", "10.9.0.77"); err != nil {
		t.Errorf("the containers do not reach each other: %s", said)
	}
	leases := h.incus("network", "list-leases", "br0", "-f", "csv")
	for _, want := range []string{"web1,", address + ",DYNAMIC", "web2,", "10.9.0.77,STATIC"} {
		if !strings.Contains(leases, want) {
			t.Errorf("%q is not in the list of leases:\n%s", want, leases)
		}
	}

	// A new name counts from the start, and nobody finds the old one.
	h.incus("stop", "--force", "web1")
	h.incus("rename", "web1", "shop")
	h.incus("start", "shop")
	address = h.addressOf("shop")
	if got := h.resolve("shop.incus"); !strings.Contains(got, address) {
		t.Errorf("shop.incus is %q, and the container has %s", got, address)
	}
	if got := h.resolve("web1.incus"); strings.Contains(got, "10.9.0.") {
		t.Errorf("web1.incus is still %q", got)
	}

	// A container that ended while no daemon ran starts again, and leaves nothing when it is deleted.
	init := h.initOf("shop")
	h.kill()
	h.must(syscall.Kill(init, syscall.SIGKILL))
	h.start()
	h.addressOf("shop")
	h.incus("delete", "--force", "shop")
	h.eventually("nothing of shop is left", func() error {
		if got := h.resolve("shop.incus"); strings.Contains(got, "10.9.0.") {
			return fmt.Errorf("shop.incus is %q", got)
		}
		if ports := h.portsOf("br0"); len(ports) != 1 {
			return fmt.Errorf("the ports of the bridge are %v", ports)
		}
		return nil
	})
}

// initOf returns the process of this machine that is the init of a container.
func (h *host) initOf(container string) int {
	h.t.Helper()
	var state struct{ PID int }
	project := strings.TrimSpace(h.incus("project", "get-current"))
	h.must(json.Unmarshal([]byte(h.incus("query", "/1.0/instances/"+container+"/state?project="+project)), &state))
	if state.PID <= 1 {
		h.t.Fatalf("%s does not run", container)
	}
	return state.PID
}

// portsOf lists the interfaces that belong to a bridge of the host.
func (h *host) portsOf(bridge string) []string {
	h.t.Helper()
	master, err := h.links.LinkByName(bridge)
	h.must(err)
	all, err := h.links.LinkList()
	h.must(err)
	var ports []string
	for _, link := range all {
		if link.Attrs().MasterIndex == master.Attrs().Index {
			ports = append(ports, link.Attrs().Name)
		}
	}
	return ports
}

// inside runs a command in a container, and reports whether it succeeded.
func (h *host) inside(container, command string) bool {
	_, _, err := h.exec("", "incus", "exec", container, "--", "sh", "-c", command)
	return err == nil
}

func TestInterfaceOfAContainerDoesWhatItsDeviceSays(t *testing.T) {
	h := withContainers(t)
	nic := func(container string, keys ...string) {
		h.t.Helper()
		h.incus("create", "tiny", container)
		h.incus(append([]string{"config", "device", "add", container, "eth0", "nic"}, keys...)...)
		h.incus("start", container)
	}
	nic("honest", "network=br0", "security.port_isolation=true", "security.mac_filtering=true", "security.ipv4_filtering=true", "ipv4.address=10.9.0.50", "security.ipv6_filtering=true")
	nic("chosen", "network=br0", "security.ipv4_filtering=true")
	nic("other", "network=br0", "security.port_isolation=true", "limits.max=8Mbit", "ipv4.routes=10.10.0.0/24")
	nic("alone", "network=br0", "connected=false")
	h.addressOf("honest")
	other := h.addressOf("other")
	free := slices.DeleteFunc([]string{"10.9.0.51", "10.9.0.52", "10.9.0.53"}, func(a string) bool { return a == other || a == h.addressOf("chosen") })[0]
	for command, works := range map[string]bool{
		"ping -c 1 -W 3 10.9.0.1": true,
		"ping -c 1 -W 1 " + other: false, // both are isolated
		"ip address add " + free + "/24 dev eth0 && ping -c 1 -W 1 -I " + free + " 10.9.0.1": false,
	} {
		if h.inside("honest", command) != works {
			t.Errorf("%s in the container: expected success to be %v", command, works)
		}
	}
	if !h.inside("honest", "ip link set eth0 address 10:66:6a:00:00:99") || h.inside("honest", "ping -c 1 -W 1 10.9.0.1") {
		t.Error("the container uses another MAC address")
	}
	if !h.inside("other", "ip address add 10.10.0.1/24 dev eth0") {
		t.Fatal("an address cannot be added")
	}
	if _, _, err := h.exec("", "busybox", "ping", "-c", "1", "-W", "3", "10.10.0.1"); err != nil {
		t.Error("the subnet behind the container is not reached")
	}
	if kept := h.addressOf("chosen"); !h.inside("chosen", "ping -c 1 -W 3 10.9.0.1") || !strings.Contains(h.incus("network", "list-leases", "br0"), kept) {
		t.Error("a container whose address is chosen for its filter does not reach the bridge")
	}
	if h.inside("alone", "test $(cat /sys/class/net/eth0/carrier) = 1") {
		t.Error("an interface that is not connected has a carrier")
	}

	// 3 MB take 3 seconds with 8 Mbit, or 2 if the line was idle before, in both directions. A pipe that is never empty keeps nc listening.
	const open = "busybox mkfifo open && exec 3<>open && rm open && "
	for direction, c := range map[string]struct{ server, client string }{
		"sends":    {open + "busybox nc -l -p 8000 <&3 >/dev/null", "dd if=/dev/zero bs=1000 count=3000 | nc 10.9.0.1 8000"},
		"receives": {"dd if=/dev/zero bs=1000 count=3000 | busybox nc -l -p 8001", open + "nc 10.9.0.1 8001 <&3 >/dev/null"},
	} {
		served := make(chan error, 1)
		go func() {
			_, _, err := h.exec("", "sh", "-c", "cd "+h.dir+" && "+c.server)
			served <- err
		}()
		var took time.Duration
		h.eventually("the container "+direction, func() error {
			began := time.Now()
			if !h.inside("other", "cd /root && "+c.client) {
				return errors.New("it does not")
			}
			took = time.Since(began)
			return nil
		})
		if err := <-served; err != nil || took < 1500*time.Millisecond {
			t.Errorf("the container %s 3 MB in %s: %v", direction, took, err)
		}
		t.Logf("the container %s 3 MB in %s", direction, took)
	}
}

func TestContainerIsOnNetworksOfEachTypeThatThereIs(t *testing.T) {
	h := withContainers(t)
	for _, name := range []string{"lan0", "given0"} {
		h.must(h.links.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: name + "-far"}))
		h.up(h.links, name)
	}
	h.incus("network", "create", "shared", "--type", "macvlan", "parent=lan0")
	h.incus("network", "create", "given", "--type", "physical", "parent=given0")
	h.incus("launch", "tiny", "web1", "-n", "shared")
	h.incus("launch", "tiny", "web2", "-n", "given")
	for _, name := range []string{"web1", "web2"} {
		if !h.inside(name, "ip link show eth0") {
			t.Errorf("%s has no eth0", name)
		}
	}
	if h.hasLink("given0") {
		t.Error("the machine still has the interface that it has given away")
	}
	h.incus("delete", "--force", "web1", "web2")
	if !h.hasLink("given0") {
		t.Error("the machine did not get its interface back")
	}
}
