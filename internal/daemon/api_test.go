package daemon

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"incusd/internal/config"
)

// Scripts read cluster.crt and cluster.key as soon as a command has returned. People turn clustering off because the
// address was wrong.
func TestFilesAndAddressFollowTheClusterAtOnce(t *testing.T) {
	d, err := Start(testConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	defer d.Stop(context.Background())
	for _, address := range []string{"10.0.0.1:8443", "10.0.0.2:8443", "10.0.0.3:8443"} {
		if err := d.settings.Update(t.Context(), map[string]string{"core.https_address": address}, false, nil, nil); err != nil {
			t.Fatal(err)
		}
		if err := d.lifecycle.Bootstrap(t.Context(), "one", nil, func(string) {}); err != nil {
			t.Fatal(err)
		}
		first := clusterFiles(t, d)
		if m, ok := d.View().Member(d.ID()); !ok || m.Address != address {
			t.Errorf("the member has the address %s, want %s", m.Address, address)
		}
		m := members{d.admission, d}
		if err := m.RotateKey(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		if clusterFiles(t, d) == first {
			t.Error("cluster.crt is the former one after the key was rotated")
		}
		if err := m.Leave(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(d.cfg.Paths.Dir, "cluster.key")); err == nil {
			t.Error("cluster.key is there without a cluster")
		}
		if got := d.local.Config()[config.ClusterAddress]; got != "" {
			t.Errorf("the next cluster would have the address %s", got)
		}
	}
}

// clusterFiles returns cluster.crt. It must be the cluster's certificate, with its key beside it.
func clusterFiles(t *testing.T, d *Daemon) string {
	t.Helper()
	cert, err := os.ReadFile(filepath.Join(d.cfg.Paths.Dir, "cluster.crt"))
	if err == nil {
		_, err = os.Stat(filepath.Join(d.cfg.Paths.Dir, "cluster.key"))
	}
	if err != nil || string(cert) != d.View().Cluster().Certificate {
		t.Errorf("cluster.crt is not that of the cluster: %v", err)
	}
	return string(cert)
}

// The machine has got another address, and its name now means that one.
func TestDaemonListensWhereItsNameLeads(t *testing.T) {
	var at atomic.Pointer[netip.Addr]
	moveTo := func(text string) {
		ip := netip.MustParseAddr(text)
		at.Store(&ip)
	}
	moveTo("127.0.0.1")
	cfg := testConfig(t)
	cfg.Lookup = func(context.Context, string) ([]netip.Addr, error) { return []netip.Addr{*at.Load()}, nil }
	cfg.Listen = func(network, _ string) (net.Listener, error) { return net.Listen(network, at.Load().String()+":0") }
	d, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Stop(context.Background())
	const name = "node1:8443"
	if err := d.settings.Update(t.Context(), map[string]string{"core.https_address": name}, false, nil, nil); err != nil {
		t.Fatal(err)
	}
	for _, ip := range []string{"127.0.0.1", "127.0.0.2"} {
		moveTo(ip)
		d.listeners.Resolve(t.Context())
		if got := d.listeners.HTTPS.Bound()[name]; got.Addr().String() != ip {
			t.Errorf("it listens on %s, and its name is %s", got, ip)
		}
	}
}
