package membership

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/peer"
	"incusd/internal/resolve"
)

func TestPreflightWaitsForABusyServer(t *testing.T) {
	for name, tt := range map[string]struct {
		connect, handshake, took time.Duration
		message, hint            string
	}{
		"slow handshake": {connect: time.Second, handshake: 3 * time.Second, took: 4 * time.Second},
		"no handshake":   {connect: time.Second, handshake: time.Hour, took: 5 * time.Second, message: "TLS handshake within 5s", hint: "load"},
		"no connection":  {connect: time.Hour, took: 2 * time.Second, message: "did not answer within 2s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newApplicant(t)
				cert, err := tls.X509KeyPair(a.own.CertPEM, a.own.KeyPEM)
				if err != nil {
					t.Fatal(err)
				}
				a.admissions.prober = peer.NewPool(peer.Config{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
					if !wait.Sleep(ctx, tt.connect) {
						return nil, ctx.Err()
					}
					member, joiner := net.Pipe()
					go func() {
						defer joiner.Close()
						if wait.Sleep(t.Context(), tt.handshake) {
							_ = tls.Server(joiner, &tls.Config{Certificates: []tls.Certificate{cert}}).HandshakeContext(t.Context())
						}
					}()
					return member, nil
				}})
				start := time.Now()
				report, err := a.admissions.Preflight(t.Context(), "", "192.0.2.1", a.request())
				if err != nil {
					t.Fatal(err)
				}
				if took := time.Since(start); took != tt.took {
					t.Errorf("the check took %s, want %s", took, tt.took)
				}
				if (len(report.Problems) == 0) != (tt.message == "") {
					t.Fatalf("the problems are %v, want %q", report.Problems, tt.message)
				}
				for _, p := range report.Problems {
					if !strings.Contains(p.Message, tt.message) || !strings.Contains(p.Hint, tt.hint) {
						t.Errorf("got %q with the hint %q, want %q and %q", p.Message, p.Hint, tt.message, tt.hint)
					}
				}
			})
		})
	}
}

func TestPreflightNamesNATIfTheRequestComesFromAnotherAddress(t *testing.T) {
	for _, answers := range []string{"", "another"} {
		for source, isTranslated := range map[string]bool{"192.0.2.1": true, "10.1.0.9": false, "127.0.0.1": false} {
			a := newApplicant(t)
			a.admissions.set.Lookup = resolve.System // IP addresses need no resolver
			req := a.request()
			req.Address = "10.1.0.9:8443"
			if answers != "" {
				a.network[req.Address] = answers
			}
			report, err := a.admissions.Preflight(t.Context(), "", source, req)
			if err != nil || len(report.Problems) != 1 {
				t.Fatalf("from %s: %+v, %v", source, report, err)
			}
			if hint := report.Problems[0].Hint; (strings.Contains(hint, source) && strings.Contains(hint, "cluster.mesh=true")) != isTranslated {
				t.Errorf("from %s, the hint is %q", source, hint)
			}
		}
	}
}
