package network

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
)

func TestNICThatIsPluggedDuringTheFirstACLGetsAnAddress(t *testing.T) {
	l := newACLLab(t)
	web := NIC{Container: "web", Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: "02:00:00:00:00:01"}
	web.Settings.Host = Host{NetworkID: l.bridge.ID, Network: "br0"}
	t.Cleanup(func() { must(t, l.Unplug(context.Background(), "web", "")) })
	for round := range 5 {
		plugged := make(chan error, 1)
		go func() {
			_, err := l.Plug(t.Context(), web)
			plugged <- err
		}()
		for hasSettings := false; !hasSettings && len(plugged) == 0; runtime.Gosched() {
			_, hasSettings, _ = l.readNICRecord("web", "eth0")
		}
		must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
		must(t, <-plugged)
		if record, _, _ := l.readNICRecord("web", "eth0"); record.NIC.Settings.Host.IPv4 == "" {
			t.Fatalf("in round %d, the NIC is filtered without an address", round)
		}
		must(t, l.Unplug(t.Context(), "web", ""))
		must(t, l.set(nil, nil))
	}
}

func TestFirstACLKeepsALeaseThatDnsmasqIsWriting(t *testing.T) {
	l := newACLLab(t)
	web := l.plug("web", 1, Settings{})
	// The first reader finds the file empty, as between dnsmasq's truncation and its write.
	file := filepath.Join(l.dir(l.bridge), leaseFile)
	must(t, os.Rename(file, file+".full"))
	must(t, syscall.Mkfifo(file, 0o644))
	go func() {
		if pipe, err := os.OpenFile(file, os.O_WRONLY, 0); err == nil {
			_ = os.Rename(file+".full", file)
			pipe.Close()
		}
	}()
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	if allowed := l.filteredAddresses(web.host); !slices.ContainsFunc(allowed, func(a netip.Addr) bool { return a.String() == web.address }) {
		t.Errorf("the NIC has leased %s, and may use %v", web.address, allowed)
	}
}

func TestTargetWhoseLeaseHasExpiredGoesBackToItsContainer(t *testing.T) {
	l := newACLLab(t)
	var targets []netip.Addr
	for n := range 3 {
		g := l.plug(fmt.Sprint("web", n), n+1, Settings{})
		must(t, l.Unplug(t.Context(), g.nic.Container, ""))
		targets = append(targets, netip.MustParseAddr(g.address))
	}
	must(t, l.deleteLeases(l.bridge, func(string) bool { return true }))
	if owned, err := l.KeepTargets(l.bridge, map[netip.Addr]string{targets[0]: ""}, false); err != nil || owned[0].Client != nobody {
		t.Fatalf("the unused target of a new forward has become %v, %v", owned, err)
	}
	_, err := l.KeepTargets(l.bridge, nil, false)
	must(t, err)
	_, err = l.KeepTargets(l.bridge, map[netip.Addr]string{targets[0]: "", targets[1]: "", targets[2]: "shop"}, true)
	must(t, err)
	for n, target := range targets {
		if g := l.plug(fmt.Sprint("web", n), n+1, Settings{}); (g.address == target.String()) != (n < 2) {
			t.Errorf("%s had %s, and gets %s; only the last target is reserved for another project", g.nic.Container, target, g.address)
		}
	}
}

func TestFirstTenantIsNotConnectedToTheHostsNames(t *testing.T) {
	l := newACLLab(t)
	l.cfg.IsTenant = func(container string) bool { return container == "tenant" }
	for n, name := range []string{"own", "tenant"} {
		l.plug(name, n+1, Settings{})
		if hides := slices.Contains(l.servers.Get(l.bridge.ID).args, "--no-hosts"); hides != (name == "tenant") {
			t.Errorf("with the container %s, the names are hidden: %v", name, hides)
		}
	}
}
