package hosts

import (
	"strings"
	"testing"
)

func TestInterfacesComeAndGoWhileAContainerRuns(t *testing.T) {
	h := withContainers(t)
	h.incus("launch", "tiny", "web1", "-n", "br0")
	address := h.addressOf("web1")
	interfaces := func(want string) {
		t.Helper()
		said := h.incus("exec", "web1", "--", "sh", "-c", "cd /sys/class/net; echo *")
		if strings.TrimSpace(said) != want {
			t.Errorf("the container has the interfaces %q, expected %q", said, want)
		}
	}
	if said := h.refused("", "config", "device", "add", "web1", "more", "nic", "network=br0"); !strings.Contains(said, "connected to same network") {
		t.Errorf("a second NIC on one network: %s", said)
	}
	h.incus("network", "set", "br0", "dns.mode=none")
	h.incus("config", "device", "add", "web1", "more", "nic", "network=br0", "name=eth1")
	h.incus("profile", "device", "add", "default", "third", "nic", "nictype=p2p")
	interfaces("eth0 eth1 eth2 lo")
	if name := strings.TrimSpace(h.incus("config", "get", "web1", "volatile.third.host_name")); name == "" || !strings.Contains(h.incus("info", "web1"), name) {
		t.Errorf("the end on the machine is said to be %q", name)
	}
	if said := h.refused("", "config", "device", "add", "web1", "bad", "nic", "nictype=bridged", "parent=nope0"); !strings.Contains(said, `Parent device "nope0" doesn't exist`) {
		t.Errorf("an interface on a bridge that is not there: %s", said)
	}
	// A fixed address is for the next lease, and takes no interface away.
	h.incus("config", "device", "set", "web1", "eth0", "ipv4.address=10.9.0.88")
	if got := h.addressOf("web1"); got != address {
		t.Errorf("the address was %s, and is %s", address, got)
	}
	h.stop()
	h.start()
	h.incus("config", "device", "remove", "web1", "more")
	h.incus("profile", "device", "remove", "default", "third")
	interfaces("eth0 lo")
	h.incus("restart", "--force", "web1")
	interfaces("eth0 lo")
	if got := h.addressOf("web1"); got != "10.9.0.88" {
		t.Errorf("it has %s after a restart", got)
	}
}
