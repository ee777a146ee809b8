package access_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func TestAWarningIsTheSameFromEveryMemberAndEveryLeader(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		m3.Kill()
		w := fixture.RequireWarning(c, "Offline cluster member", api.WarningNew)
		if w.Location != "m3" || w.Severity != api.WarningLow || w.EntityURL != "/1.0/cluster/members/m3" {
			t.Errorf("the warning is %+v", w)
		}
		if err := m2.Do(c.Context(), "PUT", "/1.0/warnings/"+w.UUID, api.WarningPut{Status: api.WarningAcknowledged}, nil); err != nil {
			t.Fatal(err)
		}
		next := m1
		if c.Leader() == m1 {
			next = m2
		}
		if err := m1.Do(c.Context(), "POST", "/internal/cluster/transfer-leader", api.ClusterLeader{Member: next.Host}, nil); err != nil {
			t.Fatal(err)
		}
		if got := c.Leader(); got != next {
			t.Fatalf("%s leads", got.Host)
		}
		c.Advance(time.Minute) // the new leader reviews the warnings
		if again := fixture.RequireWarning(c, w.Type, api.WarningAcknowledged); again.UUID != w.UUID || again.Count != 1 {
			t.Errorf("with another leader it is %+v", again)
		}
		m3.MustStart()
		fixture.RequireWarning(c, w.Type, api.WarningResolved)
		c.RequireConverged()
	})
}

// Long before the certificate that clients see ends there is a warning; after its end whoever may open
// the unix socket does everything as before.
func TestAnExpiredCertificateWarnsAndKeepsNoAdministratorOut(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		var ahead atomic.Int64
		for i := range 3 {
			s := c.AddServer(clustertest.WithClock(func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }))
			if i == 0 {
				s.MustBootstrap()
			} else {
				s.MustJoin(c.Servers()[0])
			}
		}
		pair := suppliedPair(t)
		if err := replaceCertificate(c.Context(), c.Servers()[1], pair); err != nil {
			t.Fatal(err)
		}
		c.RequireConverged()
		for _, s := range c.Servers() {
			if all, err := fixture.Warnings(s); err != nil || len(all) > 0 {
				t.Fatalf("%s shows %+v, %v", s.Host, all, err)
			}
		}
		const day = 24 * time.Hour
		ahead.Store(int64(time.Until(pair.Cert.NotAfter) - 100*day))
		c.Advance(time.Minute) // the members renew their own certificates
		ahead.Add(int64(70 * day))
		w := fixture.RequireWarning(c, "Cluster certificate expires", api.WarningNew)
		if w.Severity != api.WarningModerate || !strings.Contains(w.LastMessage, "incus cluster update-certificate") {
			t.Errorf("before the end it is %+v", w)
		}
		ahead.Add(int64(31 * day))
		c.Eventually("it is worse", func() error {
			w = fixture.RequireWarning(c, w.Type, api.WarningNew)
			if w.Severity != api.WarningHigh {
				return fmt.Errorf("%+v", w)
			}
			return nil
		})
		for i, s := range c.Servers() {
			if err := fixture.SetConfig(s, "user.day", fmt.Sprint(i)); err != nil {
				t.Errorf("on the socket of %s: %v", s.Host, err)
			}
		}
		next := suppliedPair(t)
		ahead.Store(0)
		if err := replaceCertificate(c.Context(), c.Servers()[2], next); err != nil {
			t.Fatal(err)
		}
		fixture.RequireWarning(c, w.Type, api.WarningResolved)
		c.RequireConverged()
		for _, s := range c.Servers() {
			s.Stop()
		}
	})
}
