package network

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestNICExistsUntilUnplugged(t *testing.T) {
	dir := t.TempDir()
	m := newTestManager(t, dir, "c1")
	create(t, m, bridge("br0", nil))
	for _, n := range []NIC{
		{Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: "10:66:6a:00:00:01", MTU: 1400},
		{Device: "eth1", Kind: "p2p", HostName: "mine"},
		{Device: "eth2", Kind: "macvlan", Parent: "br0"},
	} {
		n.Container = "c1"
		p, err := m.Plug(t.Context(), n)
		must(t, err)
		inner, err := linkByName(p.Link)
		must(t, err)
		if n.HWAddr != "" && (inner.Attrs().HardwareAddr.String() != n.HWAddr || inner.Attrs().MTU != n.MTU) {
			t.Errorf("%s: %+v", n.Device, inner.Attrs())
		}
		if outer, _ := find(p.HostName); n.Kind == "bridged" && !isPortOf(outer, "br0") {
			t.Errorf("%s is no port of the bridge", p.HostName)
		}
		if n.HostName != "" && p.HostName != n.HostName {
			t.Errorf("%s is %q on the host", n.Device, p.HostName)
		}
		// A daemon that was killed has left it, and the container is started again.
		again, err := newTestManager(t, dir, "c1").Plug(t.Context(), n)
		if err != nil || again != p {
			t.Errorf("%s again: %+v, %v", n.Device, again, err)
		}
	}
	if _, err := m.Plug(t.Context(), NIC{Container: "c2", Device: "eth0", Kind: "p2p", HostName: "mine"}); err == nil {
		t.Error("two containers have an interface of one name")
	}
	must(t, m.Unplug(t.Context(), "c2", ""))
	if link, _ := find("mine"); link == nil {
		t.Error("the interface has gone with a container that did not get it")
	}
	must(t, m.Unplug(t.Context(), "c1", ""))
	must(t, m.Unplug(t.Context(), "c1", ""))
	all, err := m.Interfaces()
	must(t, err)
	if len(all) != 2 {
		t.Errorf("these interfaces are left: %+v", all)
	}
	if _, err := os.Stat(m.nicDir("c1")); !os.IsNotExist(err) {
		t.Errorf("left on disk: %v", err)
	}
}

func TestNICNeedsAnExistingParent(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	for _, kind := range []string{"bridged", "macvlan", "physical"} {
		_, err := m.Plug(t.Context(), NIC{Container: "c1", Device: "eth0", Kind: kind, Parent: "nope0"})
		if err == nil || err.Error() != `Parent device "nope0" doesn't exist` {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestNICIsCheckedWithoutPluggingIt(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	must(t, m.writeNICRecord(nicRecord{NIC: NIC{Container: "c1", Device: "taken", Kind: "physical", Parent: "nope0"}}))
	t.Setenv("PATH", t.TempDir())
	for _, test := range []struct {
		nic  NIC
		want string
	}{
		{NIC{Device: "eth0", Kind: "macvlan", Parent: "lo"}, "<nil>"},
		{NIC{Device: "taken", Kind: "physical", Parent: "nope0"}, "<nil>"},
		{NIC{Device: "eth0", Kind: "physical", Parent: "nope0"}, `"nope0" doesn't exist`},
		{NIC{Device: "eth0", Kind: "bridged", Parent: "lo"}, `"lo" is not a bridge`},
		{NIC{Device: "eth0", Kind: "p2p", Settings: Settings{Egress: 1 << 20}}, "require nft"},
	} {
		test.nic.Container = "c1"
		if err := m.CheckNIC(test.nic); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: %v", test.nic, err)
		}
	}
}
