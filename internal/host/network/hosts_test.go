package network

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/internal/testenv/poll"
)

func TestStaticAddressIsNotAllocatedToOthers(t *testing.T) {
	m := newTestManager(t, readable(t), "c1")
	n := bridge("br0", nil)
	n.Config["ipv4.dhcp.ranges"] = "10.77.0.10-10.77.0.12"
	create(t, m, n)
	host := func(ip string) Host { return Host{NetworkID: n.ID, Network: n.Name, IPv4: ip} }
	nic := func(container, ip string) NIC {
		last := container[len(container)-1:]
		return NIC{Container: container, Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: "10:66:6a:00:00:0" + last,
			Settings: Settings{Host: host(ip), Pick: DHCPRanges(n.Config)}}
	}
	must(t, m.Reserve(n.ID, n.Name, map[string]Host{"10:66:6a:00:00:09": host("10.77.0.10")}))
	kept := map[string]bool{}
	for _, container := range []string{"c1", "c2"} {
		_, err := m.Plug(t.Context(), nic(container, ""))
		must(t, err)
		record, _, err := m.readNICRecord(container, "eth0")
		must(t, err)
		kept[record.NIC.Settings.Host.IPv4] = true
	}
	if !kept["10.77.0.11"] || !kept["10.77.0.12"] {
		t.Errorf("the containers got %v", kept)
	}
	if _, err := m.Plug(t.Context(), nic("c3", "")); err == nil || !strings.Contains(err.Error(), "No free address") {
		t.Errorf("one too many: %v", err)
	}

	// Somebody got the address before it was fixed: a container that is there keeps it, and others lose it.
	lease := func(mac, ip string) {
		t.Helper()
		must(t, m.stopServer(n))
		line := fmt.Sprintf("%d %s %s web1 *\n", time.Now().Add(time.Hour).Unix(), mac, ip)
		must(t, os.WriteFile(filepath.Join(m.dir(n), leaseFile), []byte(line), 0o644))
		must(t, m.startServer(n))
	}
	lease("10:66:6a:00:00:01", "10.77.0.20")
	if _, err := m.Plug(t.Context(), nic("c4", "10.77.0.20")); err == nil || err.Error() != `IP address "10.77.0.20" is in use by "web1", which has a DHCP lease for it` {
		t.Errorf("an address in use: %v", err)
	}
	lease("10:66:6a:00:00:08", "10.77.0.20")
	_, err := m.Plug(t.Context(), nic("c4", "10.77.0.20"))
	must(t, err)
	leases := func() string {
		text, err := os.ReadFile(filepath.Join(m.dir(n), leaseFile))
		must(t, err)
		return string(text)
	}
	if poll.Until(10*time.Second, poll.True(func() bool { return !strings.Contains(leases(), "10.77.0.20") })) != nil {
		t.Fatalf("the lease of a host that is gone is still there: %s", leases())
	}
	for _, container := range []string{"c1", "c2", "c4"} {
		must(t, m.Unplug(t.Context(), container, ""))
	}
}
