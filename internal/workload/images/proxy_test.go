package images

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"incusd/internal/state"
)

func TestProxyIsChosenBySettingsThenEnvironment(t *testing.T) {
	for _, c := range []struct{ host, settings, want string }{
		{"a.test", "", ""},
		{"a.test", "core.proxy_https=p:1 https_proxy=e", "http://p:1"},
		{"a.test", "core.proxy_http=p https_proxy=socks5://e", "socks5://e"},
		{"a.test", "core.proxy_http=p", "http://p"},
		{"a.test", "core.proxy_https=p no_proxy=b,.A.test", ""},
		{"a.test", "core.proxy_https=p no_proxy=* core.proxy_ignore_hosts=b", "http://p"},
		{"x.a.test", "https_proxy=p core.proxy_ignore_hosts=a.test:443", ""},
		{"xa.test", "https_proxy=p no_proxy=a.test,xa.test:80", "http://p"},
		{"a.test", "https_proxy=p no_proxy=*", ""},
		{"192.0.2.1", "https_proxy=p no_proxy=192.0.2.0/24", ""},
		{"[2001:db8::1]:8", "https_proxy=p no_proxy=2001:db8:0::1", ""},
		{"127.0.0.2", "https_proxy=p", ""},
		{"a.test", "https_proxy=ftp://p", "invalid"},
		{"a.test", "https_proxy=user:12/34@p", "invalid"},
	} {
		settings := map[string]string{}
		for pair := range strings.FieldsSeq(c.settings) {
			key, value, _ := strings.Cut(pair, "=")
			settings[key] = value
		}
		got := ""
		if proxy, err := proxyFor(&url.URL{Host: c.host}, settings, func(key string) string { return settings[key] }); err != nil {
			got = "invalid"
		} else if proxy != nil {
			got = proxy.String()
		}
		if got != c.want {
			t.Errorf("%s with %s: %q, want %q", c.host, c.settings, got, c.want)
		}
	}
}

func FuzzProxySettings(f *testing.F) {
	f.Add("http://user:secret@p:1", "a.test:1,[::2],10.0.0.0/8")
	f.Fuzz(func(t *testing.T, proxy, ignored string) {
		settings := map[string]string{"core.proxy_https": proxy, "core.proxy_ignore_hosts": ignored}
		u, _ := proxyFor(&url.URL{Host: "a.test"}, settings, func(string) string { return "" })
		if u != nil && (u.Hostname() == "" || strings.Contains(u.Host, "@")) {
			t.Errorf("proxy host %q", u.Host)
		}
	})
}

// serveProxy starts a proxy that connects user:secret to backend, whichever target is requested.
func serveProxy(t *testing.T, backend net.Addr) (address string) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic dXNlcjpzZWNyZXQ=" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		server, err := net.Dial("tcp", backend.String())
		if err != nil {
			t.Error(err)
			return
		}
		defer server.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		go func() { _, _ = io.Copy(server, client) }()
		_, _ = io.Copy(client, io.MultiReader(strings.NewReader("HTTP/1.1 200 OK\r\n\r\n"), server))
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

func TestDownloadsFollowTheProxySetting(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	want, proxy := s.publish(t, "20260101", "one"), serveProxy(t, s.Listener.Addr())
	m.cfg.Dial = func(_ context.Context, network, host string) (net.Conn, error) {
		if host != proxy {
			return nil, net.ErrClosed
		}
		return net.Dial(network, host)
	}
	download := func(password string) (*state.Image, error) {
		m.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{
			"core.proxy_https": "http://user:" + password + "@" + proxy, "core.proxy_ignore_hosts": "other.test",
		}})
		source := s.source("tiny")
		source.Server = "https://images.test"
		return m.resolve("default", source)
	}
	if _, err := download("wrong"); err == nil || !strings.Contains(err.Error(), "via proxy http://"+proxy) || strings.Contains(err.Error(), "wrong") {
		t.Errorf("with a bad password: %v", err)
	}
	if row, err := download("secret"); err != nil || row.Fingerprint != want {
		t.Errorf("with the right password: %+v, %v", row, err)
	}
}
