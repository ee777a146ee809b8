package access_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/identity"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/trust"
)

// One member is offline while the others renew their certificates: it knows none of the new ones, they
// know only its old one, and it is back by itself.
func TestMembersRenewTheirCertificatesWithOneOffline(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, clock := clocked(t, 3)
		former := fixture.Fingerprints(t, c)
		away := c.Servers()[2]
		away.Kill()
		clock.SetDaysAhead(10*365 - 100)
		fixture.RequireRenewed(t, c, clock, former)
		fixture.RequireConnected(t, c)

		for _, s := range c.Running() { // so that nothing is left of any connection
			s.Stop()
		}
		away.MustStart()
		for _, s := range c.Servers()[:2] {
			s.MustStart()
		}
		fixture.RequireRenewed(t, c, clock, former)
		fixture.RequireConnected(t, c)
	})
}

// The renewing member dies after each of its steps, and resumes at its next start.
func TestRenewalIsFinishedAfterACrashAtEachStep(t *testing.T) {
	for _, point := range []string{identity.PointSaved, identity.PointProposed, identity.PointInstalled} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, clock := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}, new(fixture.WallClock)
				reached := make(chan struct{})
				once := sync.OnceFunc(func() { close(reached) })
				dies := func(at string) error {
					if at != point {
						return nil
					}
					once()
					return errors.New("it goes no further")
				}
				m1 := c.AddServer(clustertest.WithClock(clock.Now))
				m1.MustBootstrap()
				m2 := c.AddServer(clustertest.WithClock(clock.Now), clustertest.OnFailpoint(dies))
				m2.MustJoin(m1)
				former := fixture.Fingerprints(t, c)
				clock.SetDaysAhead(10*365 - 100)
				<-reached
				m2.Kill()
				clustertest.OnFailpoint(nil)(m2)
				fixture.RequireStatus(t, c, map[string]string{"m1": "Online", "m2": "Online"})
				m2.MustStart()
				fixture.RequireRenewed(t, c, clock, former)
				fixture.RequireConnected(t, c)
			})
		})
	}
}

// Everything has expired while the servers were off. Members take each other's word all the same,
// renew their own certificates, and whoever is on the socket replaces the cluster's.
func TestExpiredCertificatesLockNobodyOut(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, clock := clocked(t, 3)
		pair := suppliedPair(t)
		if err := replaceCertificate(c.Context(), c.Servers()[0], pair); err != nil {
			t.Fatal(err)
		}
		former := fixture.Fingerprints(t, c)
		for _, s := range c.Servers() {
			s.Stop()
		}
		clock.SetDaysAhead(12 * 365)
		for _, s := range c.Servers() {
			s.MustStart()
		}
		m2 := c.Servers()[1]
		fixture.RequireRenewed(t, c, clock, former)
		fixture.RequireConnected(t, c)
		requireShown(t, c, pair.Fingerprint()) // it is the administrator's
		findings := fixture.FindingCodes(t, m2)
		if !findings["certificate_expired"] {
			t.Errorf("incus cluster doctor finds %v", findings)
		}

		next, err := trust.GenerateAt(clock.Now(), trust.Server, "cluster.example")
		if err != nil {
			t.Fatal(err)
		}
		if err := replaceCertificate(c.Context(), m2, next); err != nil {
			t.Fatal(err)
		}
		requireShown(t, c, next.Fingerprint())
		fixture.RequireConnected(t, c)
		if findings := fixture.FindingCodes(t, m2); findings["certificate_expired"] {
			t.Error("incus cluster doctor still finds an expired certificate")
		}
		m4 := c.AddServer(clustertest.WithClock(clock.Now))
		m4.MustJoin(m2)
	})
}

// With another key a member would be an untrusted client to the others.
func TestMemberDoesNotRegenerateALostKey(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		s := c.Servers()[1]
		s.Stop()
		key, kept := filepath.Join(s.Dir(), "server.key"), filepath.Join(s.Dir(), "kept")
		if err := os.Rename(key, kept); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(s.Dir(), "server.crt"), kept+".crt"); err != nil {
			t.Fatal(err)
		}
		err := s.Start()
		if !errors.Is(err, api.CertInvalid) || !strings.Contains(api.AsError(err).Hint, "incus cluster replace") {
			t.Fatalf("without its key: %v", err)
		}
		if err := errors.Join(os.Rename(kept, key), os.Rename(kept+".crt", filepath.Join(s.Dir(), "server.crt"))); err != nil {
			t.Fatal(err)
		}
		s.MustStart()
		fixture.RequireConnected(t, c)
	})
}

// A standalone server's certificate is replaced by hand, and still leads from the former one.
func TestStandaloneServerGetsAnotherCertificate(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		s := c.AddServer()
		patch := api.ServerPut{Config: api.ConfigMap{"core.https_address": s.Address()}}
		if err := s.Do(c.Context(), "PATCH", "/1.0", patch, nil); err != nil {
			t.Fatal(err)
		}
		old, err := shown(c, s)
		if err != nil {
			t.Fatal(err)
		}
		pair, other := suppliedPair(t), suppliedPair(t)
		put := func(cert, key []byte) error {
			body := api.ServerCertificatePut{Certificate: string(cert), Key: api.Secret(key)}
			return s.Do(c.Context(), "PUT", "/internal/server-certificate", body, nil)
		}
		if err := put(pair.CertPEM, other.KeyPEM); !errors.Is(err, api.CertInvalid) {
			t.Errorf("another's key: %v", err)
		}
		for range 2 {
			if err := put(pair.CertPEM, pair.KeyPEM); err != nil {
				t.Fatal(err)
			}
		}
		if cert, err := shown(c, s); err != nil || trust.Fingerprint(cert) != pair.Fingerprint() ||
			fixture.MustLoadKeyPair(t, s).Fingerprint() != pair.Fingerprint() {
			t.Errorf("it shows %v, %v", cert, err)
		}
		r := newRemote(c, s, old)
		defer r.Close()
		if _, _, err := r.Server(c.Context()); err != nil || r.kept() != pair.Fingerprint() {
			t.Errorf("the remote: %v", err)
		}
		// It is the same server after a restart, and can form a cluster and let others in.
		s.Kill()
		s.MustStart()
		s.MustBootstrap()
		if err := put(other.CertPEM, other.KeyPEM); err == nil || err.Error() != "Server certificate updates aren't supported in clusters" {
			t.Errorf("in a cluster: %v", err)
		}
		m2 := c.AddServer()
		m2.MustJoin(s)
		c.Advance(time.Second)
		fixture.RequireConnected(t, c)
	})
}
