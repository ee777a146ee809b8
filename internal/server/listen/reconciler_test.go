package listen

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/config"
	"incusd/internal/server/listen/listentest"
)

func TestMemberBindsAnAddressWhenItBecomesAvailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, cluster = "10.0.0.1:8443", "10.1.0.1:8443"
		m, log := listentest.NewMachine(), slog.New(slog.DiscardHandler)
		other, err := m.Listen("tcp", clients)
		if err != nil {
			t.Fatal(err)
		}
		local := map[string]string{config.CoreAddress: clients, config.ClusterAddress: cluster}
		r := NewReconciler(func() map[string]string { return local }, nil, log)
		cfg := Config{Listen: m.Listen, Proxies: func() string { return "" }, Handler: http.NotFoundHandler(), Log: log}
		r.HTTPS, r.Metrics = New(cfg), New(cfg)
		defer r.Close(context.Background())

		r.Reconcile()
		go r.Run(t.Context())
		retries := func(n time.Duration) {
			<-time.After(n * retryInterval) // on the bubble's clock
			synctest.Wait()
		}
		retries(3)
		if got := m.Addresses(); !slices.Contains(got, cluster) {
			t.Errorf("bound %v while the other address is taken", got)
		}
		other.Close()
		retries(1)
		if got := m.Addresses(); !slices.Equal(got, []string{clients, cluster}) {
			t.Errorf("bound %v after the address became available", got)
		}
	})
}

func TestClusterAddressIsBoundWhileTheWildcardIsUnavailable(t *testing.T) {
	m, log := listentest.NewMachine(), slog.New(slog.DiscardHandler)
	other, err := m.Listen("tcp", "127.0.0.1:8443")
	if err != nil {
		t.Fatal(err)
	}
	local := map[string]string{config.CoreAddress: ":8443", config.ClusterAddress: "10.0.0.1:8443"}
	r := NewReconciler(func() map[string]string { return local }, nil, log)
	cfg := Config{Listen: m.Listen, Proxies: func() string { return "" }, Handler: http.NotFoundHandler(), Log: log}
	r.HTTPS, r.Metrics = New(cfg), New(cfg)
	defer r.Close(t.Context())
	for range 2 {
		if r.Reconcile(); !slices.Contains(m.Addresses(), "10.0.0.1:8443") || len(r.Unavailable()) != 1 {
			t.Errorf("bound %v; unavailable: %v", m.Addresses(), r.Unavailable())
		}
	}
	other.Close()
	if r.Reconcile(); !slices.Equal(m.Addresses(), []string{"[::]:8443"}) {
		t.Errorf("bound %v after the port became free", m.Addresses())
	}
}

func TestOnlyAClusterNameThatResolvesToLoopbackListensOnAllAddresses(t *testing.T) {
	lookup := func(_ context.Context, host string) ([]netip.Addr, error) {
		if host == "other" {
			return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
		}
		return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
	}
	for _, c := range []struct{ core, cluster, want string }{
		{"self", "self", "[::]:8443"},
		{"192.0.2.1", "self", "192.0.2.1:8443 self:8443"},
		{"127.0.0.1", "self", "[::]:8443"},
		{"192.0.2.1:443", "self", "192.0.2.1:443 [::]:8443"},
		{"0.0.0.0", "self", "0.0.0.0:8443"},
		{"self", "", "self:8443"},
		{"", "other", "other:8443"},
		{"", "localhost", "localhost:8443"},
		{"", "127.0.1.1", "127.0.1.1:8443"},
	} {
		m, log := listentest.NewMachine(), slog.New(slog.DiscardHandler)
		local := map[string]string{config.CoreAddress: c.core, config.ClusterAddress: c.cluster}
		r := NewReconciler(func() map[string]string { return local }, lookup, log)
		cfg := Config{Listen: m.Listen, Proxies: func() string { return "" }, Handler: http.NotFoundHandler(), Log: log}
		r.HTTPS, r.Metrics = New(cfg), New(cfg)
		r.Reconcile()
		if got := strings.Join(m.Addresses(), " "); got != c.want {
			t.Errorf("%+v: listens on %s", c, got)
		}
		r.Close(t.Context())
	}
}
