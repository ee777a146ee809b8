package simplestreams

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// viaProxy sends a request through a proxy. The guard applies to the image server, not to the proxy.
func (g guarded) viaProxy(proxy *url.URL, r *http.Request) (*http.Response, error) {
	t, dial := g.direct.Clone(), Guard{Dial: g.guard.Dial}.dial
	t.Proxy, t.DialContext = http.ProxyURL(proxy), dial
	if proxy.Scheme == "https" { // by default the proxy would have to present the image server's certificate
		t.DialTLSContext = func(ctx context.Context, network, host string) (net.Conn, error) {
			conn, err := dial(ctx, network, host)
			if err != nil {
				return nil, err
			}
			return tls.Client(conn, &tls.Config{ServerName: proxy.Hostname(), MinVersion: tls.VersionTLS12}), nil
		}
	}
	out, name, port := r.Clone(r.Context()), r.URL.Hostname(), cmp.Or(r.URL.Port(), "443")
	if g.guard.checksAddress(net.JoinHostPort(name, port)) {
		// The proxy gets the checked address, because its own lookup could return a different one.
		address, err := g.guard.resolve(r.Context(), name, port)
		if err != nil {
			return nil, err
		}
		out.Host, out.URL.Host = r.URL.Host, net.JoinHostPort(address.String(), port)
		t.TLSClientConfig.ServerName = name
	}
	answer, err := steadily(t, out)
	if err == nil {
		answer.Request = r
	}
	return answer, err
}

// resolve returns an allowed address of a host. It prefers IPv4, which more proxies can reach.
func (g Guard) resolve(ctx context.Context, name, port string) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	slices.SortStableFunc(addresses, func(a, b netip.Addr) int { return a.Unmap().BitLen() - b.Unmap().BitLen() })
	for _, address := range addresses {
		if err = g.Address(net.JoinHostPort(name, port), address.Unmap()); err == nil {
			return address.Unmap(), nil
		}
	}
	return netip.Addr{}, err
}
