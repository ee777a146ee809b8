package simplestreams

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"testing"
)

func TestAddressGuardHoldsBehindAProxy(t *testing.T) {
	targets := make(chan string, 1)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		targets <- r.Host
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	hidden := errors.New("unreachable")
	allow := func(string, netip.Addr) error { return nil }
	deny := func(string, netip.Addr) error { return errors.New("private") }
	for name, c := range map[string]struct {
		guard        Guard
		host, target string
	}{
		"no guard":       {Guard{}, "localhost", "localhost:443"},
		"denied name":    {Guard{Address: deny}, "localhost", ""},
		"denied address": {Guard{Address: deny}, "127.0.0.1", ""},
		"allowed name":   {Guard{Address: allow}, "localhost", "127.0.0.1:443"},
		"trusted name":   {Guard{Address: deny, Trusted: func(host string) bool { return host == "localhost:443" }}, "localhost", "localhost:443"},
	} {
		c.guard.Unreachable = hidden
		c.guard.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
		client, err := NewClient("", c.guard)
		if err != nil {
			t.Fatal(err)
		}
		_, err = client.Get("https://" + c.host)
		target := ""
		if len(targets) > 0 {
			target = <-targets
		}
		if target != c.target || !errors.Is(err, hidden) {
			t.Errorf("%s: the proxy was asked for %q, want %q; error %v", name, target, c.target, err)
		}
	}
}
