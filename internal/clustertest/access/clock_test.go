package access_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/shared/endorsement"
	"incusd/internal/trust"
)

// A host first started with a clock that was hours, or years, ahead. Once the clock is right it joins.
func TestServerWhoseCertificateIsFromTheFutureJoins(t *testing.T) {
	for name, days := range map[string]time.Duration{"the clock chip has local time": 1, "years ahead": 4000} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, clock := clustertest.New(t, 1), new(fixture.WallClock)
				clock.SetDaysAhead(days)
				s := c.AddServer(clustertest.WithClock(clock.Now))
				s.Stop()
				clock.SetDaysAhead(0)
				s.MustStart()
				s.MustJoin(c.Servers()[0])
				fixture.RequireConnected(t, c)
			})
		})
	}
}

// One member has a clock that is years ahead, and leads. Nothing is renewed by it, so that nobody has to
// fix anything when it is right again.
func TestNobodyRenewsByAClockThatDiffersFromTheOthers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		cert, err := shown(c, c.Servers()[0])
		if err != nil {
			t.Fatal(err)
		}
		before, wrong, clock := fixture.Fingerprints(t, c), c.Servers()[1], new(fixture.WallClock)
		wrong.Stop()
		clock.SetDaysAhead(4000)
		clustertest.WithClock(clock.Now)(wrong)
		wrong.MustStart()
		fixture.RequireMembers(t, c, c.Servers()[0], "m1", "m2", "m3")
		c.Eventually("it leads", func() error {
			if wrong.Leads() {
				return nil
			}
			err := wrong.Do(c.Context(), "POST", "/internal/cluster/transfer-leader", api.ClusterLeader{Member: wrong.Host}, nil)
			return errors.Join(errors.New("it does not lead"), err)
		})
		c.Advance(time.Minute) // in which a renewal would happen several times
		requireShown(t, c, trust.Fingerprint(cert))
		for _, s := range c.Servers() {
			if got := fixture.MustLoadKeyPair(t, s).Fingerprint(); got != before[s.Host] {
				t.Errorf("%s has renewed its certificate", s.Host)
			}
		}
		fixture.RequireConnected(t, c)
	})
}

// All clocks were wrong, so that everything was renewed by them. When they are right again, it is renewed
// once more, and whoever knew the first certificates is led to the last.
func TestCertificatesFromTheFutureAreRenewedAndMisleadNoClient(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, clock := clocked(t, 3)
		known, err := shown(c, c.Servers()[0])
		if err != nil {
			t.Fatal(err)
		}
		first := fixture.Fingerprints(t, c)
		clock.SetDaysAhead(4000)
		fixture.RequireRenewed(t, c, clock, first)
		future := fixture.Fingerprints(t, c)
		clock.SetDaysAhead(0)
		fixture.RequireRenewed(t, c, clock, future)
		fixture.RequireConnected(t, c)
		c.Eventually("clients are led to a certificate that is valid", func() error {
			chain, err := trust.RemoteChain(c.Context(), laptop(c), c.Servers()[0].Address())
			if err != nil {
				return err
			}
			if err := trust.CheckValid(chain[0], clock.Now()); err != nil {
				return err
			}
			return endorsement.Follow(chain, trust.Fingerprint(known), clock.Now())
		})
	})
}

// A server came with a certificate that its administrator had supplied, and that has expired since. It is a
// member as any other: its forwarded requests are accepted, and it generates a valid certificate.
func TestMemberWithAnExpiredSuppliedCertificateIsAMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, clock := clocked(t, 2)
		s := c.AddServer(clustertest.WithClock(clock.Now), func(s *clustertest.Server) { supply(t, s, clock.Now().Add(time.Hour)) })
		supplied := fixture.MustLoadKeyPair(t, s).Fingerprint()
		s.MustJoin(c.Servers()[0])
		clock.SetDaysAhead(1)
		var target api.Server
		if err := s.Do(c.Context(), "GET", "/1.0?target=m1", nil, &target); err != nil || target.Auth != "trusted" {
			t.Errorf("m1 answers %q, %v", target.Auth, err)
		}
		c.Eventually("it has made itself a certificate", func() error {
			pair, err := fixture.LoadKeyPair(s)
			if err == nil && pair.Fingerprint() == supplied {
				err = errors.New("it has the one that was supplied")
			}
			return err
		})
		fixture.RequireConnected(t, c)
	})
}

// supply gives a server that has not started a certificate that no daemon has generated, which expires at that time.
func supply(t *testing.T, s *clustertest.Server, ends time.Time) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(7), Subject: pkix.Name{CommonName: "supplied"}, NotBefore: ends.AddDate(0, 0, -90), NotAfter: ends,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := trust.NewKeyPair(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{
			Type: "EC PRIVATE KEY", Bytes: secret,
		}))
	if err == nil {
		err = os.MkdirAll(s.Dir(), 0o711)
	}
	if err == nil {
		err = pair.Save(filepath.Join(s.Dir(), "server.crt"), filepath.Join(s.Dir(), "server.key"))
	}
	if err != nil {
		t.Fatal(err)
	}
}
