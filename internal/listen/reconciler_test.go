package listen

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/config"
	"incusd/internal/listen/listentest"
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

		r.Start(true)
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
