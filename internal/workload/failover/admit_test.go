package failover

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/guard"
)

// A fencingGuard fences every instance, and has a lease for it from the time renewed.
type fencingGuard struct {
	Guard
	renewed time.Time
}

func (g fencingGuard) Update(_ context.Context, u guard.Update) (guard.Report, error) {
	report := guard.Report{}
	for _, i := range u.Instances {
		s := guard.Status{Known: true}
		s.Fenced, s.Forced = true, i.Force
		if !time.Now().Before(g.renewed) {
			s.Remaining = 15 * time.Second
		}
		report[i.ID] = s
	}
	return report, nil
}

func TestProtectedContainerStartsOnlyWithALeaseOrByForce(t *testing.T) {
	const never = time.Hour
	protected := func(*scenario) {}
	noQuorum := func(s *scenario) { s.lacksQuorum = true }
	draining := func(s *scenario) { s.replication.Protection.Armed, s.replication.Protection.Draining = false, true }
	released := func(s *scenario) { s.replication.Protection.Armed, s.replication.Protection.Released = false, true }
	unconfirmed := func(s *scenario) { s.replication.Protection.Unconfirmed = "id-2" }
	for _, test := range []struct {
		name       string
		change     func(*scenario)
		leaseAfter time.Duration
		force      bool
		want       error
	}{
		{"lease", protected, 0, false, nil},
		{"lease after the guard's next round", protected, 2 * time.Second, false, nil},
		{"no lease", protected, never, false, api.NoQuorum},
		{"no lease, forced", protected, never, true, nil},
		{"not armed", func(s *scenario) { s.replication.Protection.Armed = false }, never, false, nil},
		{"no record, and the row may be outdated", noQuorum, 0, false, api.NoQuorum},
		{"no record, forced", noQuorum, never, true, nil},
		{"former owner may have a lease", draining, 0, false, api.NoQuorum},
		{"former owner may have a lease, forced", draining, never, true, nil},
		{"holder may have taken over before a recovery", unconfirmed, 0, false, api.Conflict},
		{"released", released, never, false, nil},
		{"released, without a quorum", func(s *scenario) { released(s); noQuorum(s) }, 0, false, api.NoQuorum},
		{"released, without a quorum, forced", func(s *scenario) { released(s); noQuorum(s) }, never, true, nil},
		{"holder may have taken over, forced", unconfirmed, never, true, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScenario("id-1", "id-2")
			test.change(s)
			o := s.start(t).Owner
			o.cfg.Guard = fencingGuard{renewed: time.Now().Add(test.leaseAfter)}
			o.cfg.Own = func() *tls.Certificate {
				return &tls.Certificate{PrivateKey: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
			}
			o.cfg.Links = func(string) ([]guard.Link, error) { return nil, nil }
			o.cfg.Floating = func(*state.View, string) map[string][]netip.Addr { return nil }
			o.cfg.OnRenewal = func() {}
			if err := o.Admit(t.Context(), s.instance, test.force); !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", test.name, err, test.want)
			}
		})
	}
}
