package recovery_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// replaceOthers joins three new servers and removes m1 and m3, as in a renewal of the hardware. It returns the new members.
func replaceOthers(t *testing.T, c *clustertest.Cluster, m1, m3 *clustertest.Server) (fresh []*clustertest.Server) {
	t.Helper()
	for range 3 {
		s := c.AddServer()
		s.MustJoin(m1)
		fresh = append(fresh, s)
	}
	for _, old := range []*clustertest.Server{m1, m3} {
		c.Eventually("an old member is removed", func() error { return fixture.RemoveMember(c.Context(), fresh[0], old.Host, false) })
		fixture.RequireStandalone(t, c, old)
		old.Stop()
	}
	return fresh
}

// requireAdvice waits until the doctor of s has a finding with that code which names the rejoin of m2, and returns all codes.
func requireAdvice(s *clustertest.Server, code string) (codes []string) {
	s.C.T.Helper()
	s.C.Eventually("the doctor of "+s.Host+" names the rejoin", func() error {
		d, err := fixture.Diagnose(s)
		codes = fixture.FindingSummaries(d)
		if err == nil && !slices.ContainsFunc(d.Findings, func(f api.Finding) bool {
			return f.Code == code && strings.Contains(f.NextStep, "incus cluster replace m2") && !strings.Contains(f.NextStep, "clock")
		}) {
			err = fmt.Errorf("%+v", d.Findings)
		}
		return err
	})
	return codes
}

// The member is offline only because it cannot reach the leader, which also makes its join fail.
func TestMemberWhoseRejoinHasFailedReturnsByItself(t *testing.T) {
	for name, crashes := range map[string]bool{"with an error": false, "by a crash": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(join.PointClaimed)
				trap.Armed.Store(false)
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.TrapOn("m2", trap))
				m2.Kill()
				fixture.RequireOffline(t, c, m1, m2)
				leader, follower := m1, m3
				if c.Leader() == m3 {
					leader, follower = m3, m1
				}
				c.Net.Cut(leader.Host, m2.Host)
				m2.MustStart()
				key := fixture.MustLoadKeyPair(t, m2).Fingerprint()
				c.Timeout = 3 * time.Minute
				token := fixture.ReplacementToken(follower, "m2")
				trap.Armed.Store(crashes)
				if crashes {
					go m2.Join(c.Context(), token)
					<-trap.Caught
					fixture.KillBlocked(c, m2, trap.Release)
					m2.MustStart()
				} else if err := m2.Join(c.Context(), token); err == nil {
					t.Fatal("it has joined without the leader")
				}
				c.Net.Heal()
				c.RequireLive()
				if fixture.MustLoadKeyPair(t, m2).Fingerprint() != key {
					t.Error("it has another key")
				}
			})
		})
	}
}

// The failed attempt cannot tell the cluster, so it still holds the token, and later the name and the address too.
func TestInterruptedRejoinIsRepeatedWithItsToken(t *testing.T) {
	for _, point := range []string{join.PointClaimed, join.PointAdmitted} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				trap.Armed.Store(false)
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.TrapOn("m2", trap))
				m2.Kill()
				fixture.RequireOffline(t, c, m1, m2)
				fresh := replaceOthers(t, c, m1, m3)
				m2.MustStart()
				token := fixture.ReplacementToken(fresh[0], "m2")
				trap.Armed.Store(true)
				go m2.Join(c.Context(), token)
				<-trap.Caught
				c.Net.Isolate("m2", fresh[0].Host, fresh[1].Host, fresh[2].Host)
				fixture.KillBlocked(c, m2, trap.Release)
				c.Net.Heal()
				trap.Armed.Store(false)
				m2.MustStart()
				isHeld := func(k *state.Token) bool { return k.Name == "m2" && k.Ended == "" && k.ClaimedBy != "" }
				if !slices.ContainsFunc(fresh[0].View().Tokens(), isHeld) {
					t.Fatal("the interrupted attempt has released the token")
				}
				fixture.Must(t, m2.Join(c.Context(), token))
				requireReturned(c, fresh[0], m2)
			})
		})
	}
}

func TestMemberReturnsAfterAllOthersWereReplaced(t *testing.T) {
	for name, meanwhile := range map[string]func(*testing.T, []*clustertest.Server){
		"nothing else": func(*testing.T, []*clustertest.Server) {},
		"new cluster key, old names and addresses": func(t *testing.T, fresh []*clustertest.Server) {
			ctx := fresh[0].C.Context()
			fixture.Must(t, fresh[0].Do(ctx, "POST", "/internal/cluster/rotate-key", nil, nil))
			for i, name := range []string{"m1", "m3"} {
				fixture.Must(t, fresh[i].MoveTo(ctx, name+":8443", false))
				fixture.Must(t, fresh[i].Do(ctx, "POST", "/1.0/cluster/members/"+fresh[i].Host, api.ClusterMemberPost{ServerName: name}, nil))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
				forbidLosses(m2)
				m2.Kill()
				fixture.RequireOffline(t, c, m1, m2)
				fresh := replaceOthers(t, c, m1, m3)
				meanwhile(t, fresh)
				m2.MustStart()

				if codes := requireAdvice(m2, "member_stranded"); len(codes) > 1 {
					t.Errorf("findings about the former members: %v", codes)
				}
				requireAdvice(fresh[2], "member_refuses")
				fixture.Must(t, m2.Join(c.Context(), fixture.ReplacementToken(fresh[2], "m2")))
				requireReturned(c, fresh[2], m2)
				c.RequireConverged()
			})
		})
	}
}

// No member calls a removed server, so its doctor has no evidence of the new members.
func TestDoctorOfAForgottenMemberNamesTheRejoin(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
		forbidLosses(m2)
		m2.Kill()
		fixture.Must(t, fixture.SetConfig(m1, "user.x", "1"))
		fixture.Must(t, fixture.RemoveMember(c.Context(), m1, "m2", true))
		fresh := replaceOthers(t, c, m1, m3)
		m2.MustStart()
		requireAdvice(m2, "no_quorum")
		fixture.Must(t, m2.Join(c.Context(), fixture.ReplacementToken(fresh[0], "m2")))
		if running := m2.Containers.Running(); len(running) != 1 {
			t.Errorf("m2 runs %v", running)
		}
	})
}

// suppliedPair returns a key pair whose certificate the daemon does not take for one of its own.
func suppliedPair(t *testing.T) *trust.KeyPair {
	t.Helper()
	generated, err := trust.Generate(trust.Server, "server.example")
	fixture.Must(t, err)
	template := *generated.Cert
	template.RawSubject, template.Subject = nil, pkix.Name{CommonName: "server.example"}
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, template.PublicKey, generated.TLS.PrivateKey)
	fixture.Must(t, err)
	pair, err := trust.NewKeyPair(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), generated.KeyPEM)
	fixture.Must(t, err)
	return pair
}

func TestMemberWithASuppliedKeyReturns(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		m1, m2, m3 := c.Servers()[0], c.AddServer(), c.AddServer()
		pair := suppliedPair(t)
		m2.Stop()
		fixture.Must(t, pair.Save(m2.Dir()+"/server.crt", m2.Dir()+"/server.key"))
		m2.MustStart()
		m2.MustJoin(m1)
		m3.MustJoin(m1)
		m2.Kill()
		fixture.RequireOffline(t, c, m1, m2)
		fresh := replaceOthers(t, c, m1, m3)
		m2.MustStart()

		fixture.Must(t, m2.Join(c.Context(), fixture.ReplacementToken(fresh[0], "m2")))
		kept, err := trust.Load(m2.Dir()+"/server.supplied.crt", m2.Dir()+"/server.supplied.key")
		if err != nil || kept.Fingerprint() != pair.Fingerprint() {
			t.Errorf("the supplied pair was not kept: %v", err)
		}
	})
}

func TestMemberThatHasReconnectedRefusesItsReplacementToken(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, _ := withInstanceOnM2(t, fixture.Unprepared)
		m2.Kill()
		fixture.RequireOffline(t, c, m1, m2)
		token, key := fixture.ReplacementToken(m1, "m2"), fixture.MustLoadKeyPair(t, m2)
		m2.MustStart()
		c.RequireConverged()
		if err := m2.Join(c.Context(), token); !errors.Is(err, api.AlreadyClustered) {
			t.Errorf("join: %v", err)
		}
		if fixture.MustLoadKeyPair(t, m2).Fingerprint() != key.Fingerprint() {
			t.Error("the refused join has replaced the key")
		}
	})
}

// Without a quorum, the member cannot change its configured address before the join.
func TestStrandedMemberReturnsAtAnotherAddress(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
		forbidLosses(m2)
		m2.Kill()
		fixture.RequireOffline(t, c, m1, m2)
		fresh := replaceOthers(t, c, m1, m3)
		m2.MustStart()

		const address = "m2:9443"
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/cluster", api.ClusterPut{
			Cluster: api.Cluster{Enabled: true}, ServerAddress: address, ClusterToken: fixture.ReplacementToken(fresh[0], "m2"),
		}))
		requireReturned(c, fresh[0], m2)
		for _, key := range []string{"cluster.https_address", "core.https_address"} {
			if got, err := fixture.GetConfig(m2, key); err != nil || got != address {
				t.Errorf("%s is %q, %v", key, got, err)
			}
		}
	})
}
